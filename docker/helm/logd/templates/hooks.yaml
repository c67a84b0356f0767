{{- if include "logd.hasHooks" . }}
{{- $name := include "logd.name" . }}
{{- $hook := include "logd.hookArguments" . | fromJsonArray }}
# Refuses a change that would cut brokers off or could not finish, and decommissions the brokers whose pods will go. It sees the ConfigMap before the upgrade.
{{- $running := dict "name" "running" "configMap" (dict "name" $name "optional" true) }}
{{- $before := dict "root" . "weight" 0 "volume" $running "args" (concat $hook (list "before" "--running" "/etc/logd/running")) }}
{{- $env := dict "POD_TEMPLATE_CHECKSUM" (include "logd.templateChecksum" .) }}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- /* Without a ready pod, there is no majority to take. */}}
{{- $isForced := or (.Values.hooks).forceRollout (and $statefulSet (not (dig "status" "readyReplicas" 0 $statefulSet))) }}
{{- $_ := set (set (set $before "name" "before-upgrade") "events" "pre-upgrade") "env" (merge (dict "FORCE_ROLLOUT" (not (not $isForced))) $env) }}
{{ include "logd.hookJob" $before }}
---
# The same, but never forced: Helm stores this job, and runs it in another situation.
{{- $_ := set (set (set $before "name" "before-rollback") "events" "pre-rollback") "env" $env }}
{{ include "logd.hookJob" $before }}
---
# Gives the brokers that were added their share.
{{- $deployed := dict "name" "deployed" "configMap" (dict "name" (printf "%s-deployed" $name) "optional" true) }}
{{ include "logd.hookJob" (dict "root" . "name" "after-upgrade" "events" "post-upgrade,post-rollback" "weight" 0 "volume" $deployed
  "args" (concat $hook (list "after" "--deployed" "/etc/logd/deployed/hosts"))) }}
---
# Replaced only after the job above, so that job and the pods can tell who was added.
{{ include "logd.deployed" (dict "root" . "replicas" .Values.replicas "events" "post-install,post-upgrade,post-rollback") }}
{{- $replicas := int .Values.replicas }}
{{- $current := $statefulSet | dig "spec" "replicas" 0 | int }}
{{- if and $current (or (lt $replicas $current) (not (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-deployed" $name)))) }}
---
# A shrinking counts even if the rest of the upgrade fails, and a release without hooks has left no record. `helm template` cannot see either.
{{ include "logd.deployed" (dict "root" . "replicas" (min $replicas $current) "events" "pre-upgrade") }}
{{- end }}
{{- if .Values.declaredResources.applyOnUpgrade }}
---
{{- $apply := concat $hook (list "apply" "/etc/logd/resources/resources.toml") (ternary (list "--prune" "--yes") list (.Values.declaredResources.prune | default false)) }}
{{ include "logd.hookJob" (dict "root" . "name" "apply" "events" "post-upgrade" "weight" 2 "logsIn" true "args" $apply
  "volume" (include "logd.resourcesVolume" . | fromYamlArray | first)) }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "logd.hookLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    {{- with (.Values.hooks).podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- include "logd.hookPod" (dict "root" . "logsIn" true "args" (append $hook "test")) | nindent 2 }}
{{- end }}
