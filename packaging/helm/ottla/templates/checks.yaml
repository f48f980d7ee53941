{{- $v := .Values }}
{{- if and (not $v.controllers.separate) (gt (int $v.controllerCount) (int $v.replicaCount)) }}
{{- fail "controllerCount must not exceed replicaCount" }}
{{- else if and $v.sasl.secretName (not $v.tls.secretName) }}
{{- fail "sasl.secretName needs tls.secretName" }}
{{- else if and $v.external.host (not $v.sasl.secretName) }}
{{- fail "external.host needs sasl.secretName" }}
{{- else if and $v.external.host (eq $v.external.type "LoadBalancer") (not (contains "{id}" $v.external.host)) }}
{{- fail "external.host must contain {id}, because each broker has its own load balancer" }}
{{- else if and $v.external.sourceRanges (ne $v.external.type "LoadBalancer") }}
{{- fail "external.sourceRanges needs external.type=LoadBalancer" }}
{{- else if and $v.serviceAccount.annotations (not $v.serviceAccount.create) }}
{{- fail "serviceAccount.annotations needs serviceAccount.create" }}
{{- else if and (or $v.networkPolicy.clients $v.networkPolicy.metrics) (not $v.networkPolicy.enabled) }}
{{- fail "the peers of networkPolicy need networkPolicy.enabled" }}
{{- end }}

{{- /* After either change, a restarted pod could not join the others. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "ottla.name" .) }}
{{- $installed := dict }}
{{- range reverse (first .spec.template.spec.containers).env }}{{ $_ := set $installed .name .value }}{{ end }}
{{- if ne $installed.KAFKA_CONTROLLER_QUORUM_VOTERS (include "ottla.voters" $) }}
{{- fail "controllerCount, controllers.separate and clusterDomain cannot change: install another release and mirror into it" }}
{{- else if eq (hasKey $installed "TLS_DIR") (empty $v.tls.secretName) }}
{{- fail "TLS cannot be turned on or off: install another release and mirror into it" }}
{{- end }}
{{- end }}
