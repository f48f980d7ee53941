{{/* The variables of a pod: those that files/start.sh reads, and broker configs. */}}
{{- define "ottla.environment" -}}
{{- $v := .Values }}
{{- $replicas := min 3 (int $v.replicaCount) }}
{{- $inSync := max 1 (sub $replicas 1) -}}
- name: POD_NAME
  valueFrom:
    fieldRef: {fieldPath: metadata.name}
- {name: POD_HOST, value: "$(POD_NAME).{{ include (ternary "ottla.domain" "ottla.controllerDomain" .isBroker) . }}"}
- {name: FIRST_NODE_ID, value: "{{ ternary 0 1000 .isBroker }}"}
- {name: CLUSTER_ID, value: {{ include "ottla.clusterId" . | quote }}}
- {name: KAFKA_CONTROLLER_QUORUM_VOTERS, value: {{ include "ottla.voters" . | quote }}}
- {name: KAFKA_CONTROLLER_LISTENER_NAMES, value: CONTROLLER}
- {name: KAFKA_LOG_DIRS, value: {{ include "ottla.logDir" . }}}
- {name: KAFKA_DEFAULT_REPLICATION_FACTOR, value: "{{ $replicas }}"}
- {name: KAFKA_MIN_INSYNC_REPLICAS, value: "{{ $inSync }}"}
- {name: KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR, value: "{{ $replicas }}"}
{{- range list "TRANSACTION_STATE_LOG" "SHARE_COORDINATOR_STATE_TOPIC" }}
- {name: KAFKA_{{ . }}_REPLICATION_FACTOR, value: "{{ $replicas }}"}
- {name: KAFKA_{{ . }}_MIN_ISR, value: "{{ $inSync }}"}
{{- end }}
- {name: KAFKA_OTTLA_HTTP_ADDRESS, value: {{ include "ottla.httpAddress" . | quote }}}

{{- if $v.tls.secretName }}
{{- $protocol := ternary "SSL" "SASL_SSL" (empty $v.sasl.secretName) }}
- {name: TLS_DIR, value: /etc/ottla/tls}
- {name: KAFKA_LISTENER_SECURITY_PROTOCOL_MAP, value: "CLIENT:{{ $protocol }},EXTERNAL:{{ $protocol }},INTERNAL:SSL,CONTROLLER:SSL"}
- {name: KAFKA_INTER_BROKER_LISTENER_NAME, value: INTERNAL}
- {name: KAFKA_SSL_KEYSTORE_TYPE, value: PEM}
- {name: KAFKA_SSL_KEYSTORE_LOCATION, value: $(TLS_DIR)/tls-combined.pem}
- {name: KAFKA_SSL_TRUSTSTORE_TYPE, value: PEM}
- {name: KAFKA_SSL_TRUSTSTORE_LOCATION, value: $(TLS_DIR)/ca.crt}
- {name: KAFKA_LISTENER_NAME_INTERNAL_SSL_CLIENT_AUTH, value: required}
- {name: KAFKA_LISTENER_NAME_CONTROLLER_SSL_CLIENT_AUTH, value: required}
{{- end }}
{{- if $v.sasl.secretName }}
- {name: KAFKA_AUTHORIZER_CLASS_NAME, value: org.apache.kafka.metadata.authorizer.StandardAuthorizer}
- {name: KAFKA_SUPER_USERS, value: {{ printf "User:admin;User:%s" $v.tls.subject | replace "$" "$$" | quote }}}
{{- end }}

{{- if .isBroker }}
{{- with $v.sasl.secretName }}
- {name: KAFKA_SASL_ENABLED_MECHANISMS, value: "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN"}
- name: ADMIN_PASSWORD
  valueFrom:
    secretKeyRef: {name: {{ quote . }}, key: password}
{{- end }}
{{- with $v.external.host }}
- {name: EXTERNAL_HOST, value: {{ quote . }}}
{{- if eq $v.external.type "NodePort" }}
- {name: FIRST_NODE_PORT, value: "{{ $v.external.firstNodePort }}"}
{{- end }}
{{- end }}
{{- if $v.zones.racks }}
- name: ZONE
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
{{- end }}

{{- $scheme := ternary "http" "https" (empty $v.tls.secretName) }}
{{- $ports := include "ottla.servicePorts" . | fromYaml }}
{{- with $v.services }}
- {name: KAFKA_OTTLA_SERVICES, value: {{ join "," . | quote }}}
{{- end }}
{{- range $v.services }}
- {name: KAFKA_OTTLA_{{ upper . }}_LISTENERS, value: "{{ $scheme }}://0.0.0.0:{{ get $ports . }}"}
{{- end }}
{{- if $ports.connect }}
- {name: KAFKA_OTTLA_CONNECT_REST_ADVERTISED_HOST_NAME, value: $(POD_HOST)}
{{- end }}
{{- if $ports.sql }}
- {name: KAFKA_OTTLA_SQL_KSQL_ADVERTISED_LISTENER, value: "{{ $scheme }}://$(POD_HOST):{{ $ports.sql }}"}
- {name: KAFKA_OTTLA_SQL_POSTGRES_LISTENER, value: "0.0.0.0:{{ $ports.postgres }}"}
{{- end }}
{{- end }}
{{- with $v.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}
