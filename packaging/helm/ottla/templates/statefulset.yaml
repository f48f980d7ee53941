{{- if gt (int .Values.controllerCount) (int .Values.replicaCount) }}
{{- fail "controllerCount must not exceed replicaCount" }}
{{- end }}
{{- $replicas := min 3 (int .Values.replicaCount) }}
{{- $inSync := max 1 (sub $replicas 1) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "ottla.name" . }}
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "ottla.name" . }}-headless
  replicas: {{ .Values.replicaCount }}
  podManagementPolicy: Parallel
  # A restarted broker is ready once it is back in its ISRs. This adds time for clients to follow.
  minReadySeconds: 30
  selector:
    matchLabels: {{- include "ottla.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ottla.labels" . | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "ottla.labels" . | nindent 20 }}
        {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: ottla
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /bin/sh
            - -c
            - |
              export KAFKA_NODE_ID="${POD_NAME##*-}" KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=PLAINTEXT://:9092
              if [ "$KAFKA_NODE_ID" -lt {{ .Values.controllerCount }} ]; then
                KAFKA_PROCESS_ROLES=broker,controller KAFKA_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093
              fi
              exec ottla server "$@"
            - ottla
          {{- with .Values.config }}
          args:
            {{- range $key, $value := . }}
            {{- /* toJson keeps large numbers out of exponent notation, and $$ keeps Kubernetes from expanding the text. */}}
            - {{ printf "--override=%s=%s" $key (ternary $value (toJson $value) (kindIs "string" $value)) | replace "$" "$$" | quote }}
            {{- end }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: CLUSTER_ID, value: {{ include "ottla.clusterId" . | quote }}}
            - {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: {{ include "ottla.voters" . | quote }}}
            - {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
            - {name: KAFKA_ADVERTISED_LISTENERS, value: "PLAINTEXT://$(POD_NAME).{{ include "ottla.domain" . }}:9092"}
            - {name: KAFKA_LOG_DIRS, value: /var/lib/kafka/data/log}
            - {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "{{ $replicas }}"}
            - {name: KAFKA_MIN_INSYNC_REPLICAS, value: "{{ $inSync }}"}
            - {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "{{ $replicas }}"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR, value: "{{ $replicas }}"}
            - {name: KAFKA_TRANSACTION_STATE_LOG_MIN_ISR, value: "{{ $inSync }}"}
            - {name: KAFKA_OTTLA_HTTP_ADDRESS, value: "0.0.0.0:9644"}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: metrics, containerPort: 9644}
          # No liveness probe: a restart cannot help a node that waits for its quorum or recovers its logs.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: tmp, mountPath: /tmp}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
