{{/* Short enough for the suffixes of pods and of external Services. */}}
{{- define "logd.name" -}}
{{- $derived := ternary .Release.Name (printf "%s-logd" .Release.Name) (contains "logd" .Release.Name) -}}
{{- .Values.fullnameOverride | default $derived | trunc 44 | trimSuffix "-" -}}
{{- end -}}

{{/* Each pod has the name POD.DOMAIN. */}}
{{- define "logd.headlessDomain" -}}
{{ include "logd.name" . }}-brokers.{{ .Release.Namespace }}.svc
{{- end -}}

{{/* A broker advertises the host POD.DOMAIN. */}}
{{- define "logd.domain" -}}
{{ ternary (printf "%s.svc" .Release.Namespace) (include "logd.headlessDomain" .) (.Values.stableAddresses | default false) }}
{{- end -}}

{{- define "logd.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* Not empty if the image's logctl cannot hold a terminating pod. */}}
{{- define "logd.lacksPreStop" -}}
{{- if regexMatch "^v?0\\.1\\.[0-5]($|[^0-9])" (.Values.image.version | default .Values.image.tag | default "") }}true{{ end -}}
{{- end -}}

{{/* Not empty if the hooks run. They also do if reused values lack their keys, so that the hook can refuse such an upgrade. */}}
{{- define "logd.hasHooks" -}}
{{- if dig "enabled" true (.Values.hooks | default dict) }}true{{ end -}}
{{- end -}}

{{/* The ports of the optional services that listen beyond loopback, by name, as JSON. */}}
{{- define "logd.servicePorts" -}}
{{- $ports := dict -}}
{{- range $section := list "schema_registry" "s3" "zookeeper" -}}
  {{- $address := dig $section "listen" "" ($.Values.config | default dict) | toString -}}
  {{- if and $address (not (regexMatch "^(127\\.|localhost:|\\[::1\\])" $address)) -}}
    {{- $_ := set $ports (replace "_" "-" $section) (splitList ":" $address | last) -}}
  {{- end -}}
{{- end -}}
{{- toJson $ports -}}
{{- end -}}

{{- define "logd.clientPorts" -}}
- { name: kafka, port: 9092 }
- { name: rpc, port: 9645 }
{{- range $name, $port := include "logd.servicePorts" . | fromJson }}
- { name: {{ $name }}, port: {{ int $port }} }
{{- end }}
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
{{- with .Values.tls.crlSecretName }}{{ $_ := set $secrets "crl" . }}{{ end -}}
{{- with .Values.auth.keytabSecretName }}{{ $_ := set $secrets "kerberos" . }}{{ end -}}
{{- with (.Values.remote).credentialsSecretName }}{{ $_ := set $secrets "remote" . }}{{ end -}}
{{- with (.Values.s3).keySecretName }}{{ $_ := set $secrets "s3" . }}{{ end -}}
{{- with .Values.metrics.tokenSecretName }}{{ $_ := set $secrets "metrics" . }}{{ end -}}
{{- range $listener := .Values.externalListeners -}}
  {{- with .tlsSecretName }}{{ $_ := set $secrets (printf "tls-%s" $listener.name) . }}{{ end -}}
{{- end -}}
{{- toJson $secrets -}}
{{- end -}}

{{- define "logd.resourcesVolume" -}}
- name: resources
  projected:
    defaultMode: 0440
    sources:
      - configMap: { name: {{ include "logd.name" . }}-resources }
      {{- with .Values.declaredResources.passwordsSecretName }}
      - secret: { name: {{ quote . }} }
      {{- end }}
{{- end -}}

{{/* Rules between values, which values.schema.json cannot state or explain. */}}
{{- define "logd.validate" -}}
{{- $values := .Values -}}
{{- $secured := $values.tls.secretName -}}
{{- if .Release.IsUpgrade -}}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
    {{- $isOurs := and (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name) (eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) "logd") -}}
    {{- if and $isOurs (ne .metadata.name (include "logd.name" $)) (not (lookup "apps/v1" "StatefulSet" $.Release.Namespace (include "logd.name" $))) -}}
      {{- fail (printf "another name would replace the brokers of %s with empty ones: keep fullnameOverride, or install a new release and restore a backup" .metadata.name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if and $secured (not $values.auth.superUsers) -}}
  {{- fail "tls.secretName requires auth.superUsers: without a super user nobody can create the first ACL" -}}
{{- end -}}
{{- if and (not $secured) (or $values.auth.superUsers $values.auth.mechanisms $values.auth.firstUserSecretName) -}}
  {{- fail "auth requires tls.secretName: brokers authenticate each other by certificate" -}}
{{- end -}}
{{- if and (not $secured) (or $values.tls.migrating $values.tls.crlSecretName) -}}
  {{- fail "tls.migrating and tls.crlSecretName require tls.secretName" -}}
{{- end -}}
{{- if and $values.auth.keytabSecretName (not (has "GSSAPI" ($values.auth.mechanisms | default list))) (not ($values.config.auth).mechanisms) (not $values.externalListeners) -}}
  {{- fail "auth.keytabSecretName requires GSSAPI in auth.mechanisms" -}}
{{- end -}}
{{- if ne (empty ($values.hooks).user) (empty ($values.hooks).passwordSecretName) -}}
  {{- fail "hooks.user and hooks.passwordSecretName require each other" -}}
{{- end -}}
{{- if and $values.declaredResources.applyOnUpgrade (not (and $values.declaredResources.file (include "logd.hasHooks" .))) -}}
  {{- fail "declaredResources.applyOnUpgrade requires declaredResources.file and hooks.enabled" -}}
{{- end -}}
{{- if and $values.declaredResources.prune (not $values.declaredResources.applyOnUpgrade) -}}
  {{- fail "declaredResources.prune requires declaredResources.applyOnUpgrade" -}}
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
  {{- if not (or (and $secured (not $values.tls.migrating)) .allowInsecure) -}}
    {{- fail (printf "%s would let anyone read, write and delete everything: set tls.secretName without tls.migrating, or allowInsecure" $listener) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
