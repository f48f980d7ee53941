{{- define "ottla.name" -}}
{{- ternary .Release.Name (printf "%s-ottla" .Release.Name) (contains "ottla" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "ottla.labels" -}}
app.kubernetes.io/name: ottla
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "ottla.domain" -}}
{{ include "ottla.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "ottla.voters" -}}
{{- range $id := until (int .Values.controllerCount) -}}
{{ if $id }},{{ end }}{{ $id }}@{{ include "ottla.name" $ }}-{{ $id }}.{{ include "ottla.domain" $ }}:9093
{{- end -}}
{{- end -}}

{{/* 22 characters of base64, the same in every rendering. */}}
{{- define "ottla.clusterId" -}}
{{ .Values.clusterId | default (printf "%sA" (printf "%s/%s" .Release.Namespace .Release.Name | sha256sum | trunc 21)) }}
{{- end -}}
