{{/* Short enough for the suffixes of pods and of external Services. */}}
{{- define "logd.name" -}}
{{- $derived := ternary .Release.Name (printf "%s-logd" .Release.Name) (contains "logd" .Release.Name) -}}
{{- .Values.fullnameOverride | default $derived | trunc 44 | trimSuffix "-" -}}
{{- end -}}

{{/* A broker's host name is POD.DOMAIN. */}}
{{- define "logd.domain" -}}
{{ include "logd.name" . }}-brokers.{{ .Release.Namespace }}.svc
{{- end -}}

{{- define "logd.selector" -}}
app.kubernetes.io/name: logd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "logd.labels" -}}
{{ include "logd.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{/* The Secrets that a broker mounts, by directory below /etc/logd, as JSON. */}}
{{- define "logd.secrets" -}}
{{- $secrets := dict -}}
{{- with .Values.tls.secretName }}{{ $_ := set $secrets "tls" . }}{{ end -}}
{{- with .Values.auth.firstUserSecretName }}{{ $_ := set $secrets "auth" . }}{{ end -}}
{{- with .Values.metrics.tokenSecretName }}{{ $_ := set $secrets "metrics" . }}{{ end -}}
{{- range $listener := .Values.externalListeners -}}
  {{- with .tlsSecretName }}{{ $_ := set $secrets (printf "tls-%s" $listener.name) . }}{{ end -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{/* Rules between values, which values.schema.json cannot state or explain. */}}
{{- define "logd.validate" -}}
{{- $values := .Values -}}
{{- $secured := $values.tls.secretName -}}
{{- if and $secured (not $values.auth.superUsers) -}}
  {{- fail "tls.secretName requires auth.superUsers: without a super user nobody can create the first ACL" -}}
{{- end -}}
{{- if and (not $secured) (or $values.auth.superUsers $values.auth.mechanisms $values.auth.firstUserSecretName) -}}
  {{- fail "auth requires tls.secretName: brokers authenticate each other by certificate" -}}
{{- end -}}
{{- if and $values.auth.firstUserSecretName (not $values.auth.mechanisms) -}}
  {{- fail "auth.firstUserSecretName requires auth.mechanisms, such as [SCRAM-SHA-512]" -}}
{{- end -}}
{{- if and $secured $values.metrics.serviceMonitor.enabled (not $values.metrics.tokenSecretName) -}}
  {{- fail "metrics.serviceMonitor requires metrics.tokenSecretName on a cluster with TLS" -}}
{{- end -}}
{{- if and $values.declaredResources.passwordsSecretName (not $values.declaredResources.file) -}}
  {{- fail "declaredResources.passwordsSecretName requires declaredResources.file" -}}
{{- end -}}
{{- if and (or ($values.zones).enabled ($values.zones).racks) ($values.config.node).rack -}}
  {{- fail "zones sets each broker's rack: remove config.node.rack" -}}
{{- end -}}
{{- $taken := list "kafka" "admin" "rpc" 9092 9644 9645 -}}
{{- range $values.externalListeners -}}
  {{- $listener := printf "external listener %q" .name -}}
  {{- $hosts := slice .hosts 0 (min (len .hosts) $values.replicas) -}}
  {{- if or (has .name $taken) (has (int .port) $taken) -}}
    {{- fail (printf "%s: its name or port is already in use" $listener) -}}
  {{- end -}}
  {{- $taken = concat $taken (list .name (int .port)) -}}
  {{- if lt (len $hosts) (int $values.replicas) -}}
    {{- fail (printf "%s: hosts needs one entry for each of the %d brokers" $listener (int $values.replicas)) -}}
  {{- end -}}
  {{- if and (eq .type "LoadBalancer") (ne (len (uniq $hosts)) (len $hosts)) -}}
    {{- fail (printf "%s: each broker has its own load balancer, so the hosts must differ" $listener) -}}
  {{- end -}}
  {{- if ne (eq .type "NodePort") (hasKey . "firstNodePort") -}}
    {{- fail (printf "%s: type NodePort and firstNodePort require each other" $listener) -}}
  {{- end -}}
  {{- if and (eq .type "NodePort") .loadBalancerSourceRanges -}}
    {{- fail (printf "%s: loadBalancerSourceRanges requires type LoadBalancer" $listener) -}}
  {{- end -}}
  {{- if and (not $secured) .tlsSecretName -}}
    {{- fail (printf "%s: tlsSecretName requires tls.secretName" $listener) -}}
  {{- end -}}
  {{- if not (or $secured .allowInsecure) -}}
    {{- fail (printf "%s would let anyone read, write and delete everything: set tls.secretName, or allowInsecure" $listener) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
