{{- define "logd.hookTimeout" -}}
{{ (.Values.hooks).timeoutSeconds | default 270 | int }}
{{- end -}}

{{/* The brokers' rpc.tls: off, optional or on. */}}
{{- define "logd.rpcTls" -}}
{{- $config := .Values.config | default dict -}}
{{- $mode := dig "rpc" "tls" (ternary "optional" "auto" (.Values.tls.migrating | default false)) $config | toString -}}
{{- if eq $mode "auto" -}}
  {{- $mode = ternary "off" "on" (empty (or .Values.tls.secretName (dig "tls" "ca_file" "" $config))) -}}
{{- end -}}
{{- $mode -}}
{{- end -}}

{{/* The pods restart if this changes. */}}
{{- define "logd.templateChecksum" -}}
{{- (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec.template | toJson | sha256sum -}}
{{- end -}}

{{/* The arguments of `logctl helm-hook`, up to the hook's name, as JSON. */}}
{{- define "logd.hookArguments" -}}
{{- $domains := printf "%s,%s.svc" (include "logd.headlessDomain" .) .Release.Namespace -}}
{{- list "helm-hook" "--name" (include "logd.name" .) "--domains" $domains "--replicas" (toString (int .Values.replicas)) "--rpc-tls" (include "logd.rpcTls" .) | toJson -}}
{{- end -}}

{{/* Not the brokers' labels, or their Services and disruption budget would count a hook's pod. */}}
{{- define "logd.hookLabels" -}}
{{- $own := dict "app.kubernetes.io/name" "logd-hook" "app.kubernetes.io/instance" .Release.Name -}}
{{- merge $own ((.Values.hooks).podLabels | default dict) | toYaml -}}
{{- end -}}

{{/*
The spec of a pod that runs logctl. Takes a dict with the root context, its args, and optionally a dict env and one volume, which is mounted below /etc/logd.
With logsIn, it gets the password of hooks.user.
*/}}
{{- define "logd.hookPod" -}}
{{- $values := .root.Values -}}
{{- $hooks := $values.hooks | default dict -}}
{{- $logsIn := and .logsIn $hooks.user -}}
restartPolicy: Never
automountServiceAccountToken: false
{{- /* An account that the chart creates does not exist before the first hook. */}}
{{- if and ($values.serviceAccount).name (not ($values.serviceAccount).create) }}
serviceAccountName: {{ quote $values.serviceAccount.name }}
{{- end }}
enableServiceLinks: false
{{- range $key, $value := pick $values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- with ($values.affinity).nodeAffinity }}
affinity: { nodeAffinity: {{ toJson . }} }
{{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
securityContext: {{ toJson $values.podSecurityContext }}
containers:
  - name: logctl
    image: {{ include "logd.image" .root | quote }}
    imagePullPolicy: {{ $values.image.pullPolicy }}
    command: [/usr/local/bin/logctl]
    args: {{ concat .args (list "--timeout" (printf "%ss" (include "logd.hookTimeout" .root))) | toJson }}
    terminationMessagePolicy: FallbackToLogsOnError
    env:
      - { name: LOGCTL_BROKERS, value: "{{ include "logd.name" .root }}.{{ .root.Release.Namespace }}.svc:9092" }
      {{- if $values.tls.secretName }}
      - { name: LOGCTL_TLS, value: /etc/logd/tls }
      {{- end }}
      {{- if $logsIn }}
      - { name: LOGCTL_USER, value: {{ quote $hooks.user }} }
      - { name: LOGCTL_PASSWORD_FILE, value: /etc/logd/login/password }
      {{- end }}
      {{- range $name, $value := .env }}
      - { name: {{ $name }}, value: {{ quote $value }} }
      {{- end }}
      {{- with $hooks.extraEnv }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    resources: {{ $hooks.resources | default (dict "requests" (dict "cpu" "50m" "memory" "64Mi") "limits" (dict "memory" "256Mi")) | toJson }}
    securityContext: {{ toJson $values.securityContext }}
    {{- $volumes := list }}
    {{- with .volume }}{{ $volumes = append $volumes . }}{{ end }}
    {{- /* Argo CD runs the first hook before it creates the certificate. */}}
    {{- with $values.tls.secretName }}{{ $volumes = append $volumes (dict "name" "tls" "secret" (dict "secretName" . "defaultMode" 0440 "optional" true)) }}{{ end }}
    {{- if $logsIn }}{{ $volumes = append $volumes (dict "name" "login" "secret" (dict "secretName" $hooks.passwordSecretName "defaultMode" 0440)) }}{{ end }}
    {{- $mounts := $hooks.extraVolumeMounts | default list }}
    {{- range $volumes }}{{ $mounts = append $mounts (dict "name" .name "mountPath" (printf "/etc/logd/%s" .name) "readOnly" true) }}{{ end }}
    volumeMounts: {{ toJson $mounts }}
volumes: {{ concat $volumes ($hooks.extraVolumes | default list) | toJson }}
{{- end -}}

{{/* Takes the dict of logd.hookPod, with a name, its events and its weight. A job that fails is kept for its log. */}}
{{- define "logd.hookJob" -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "logd.name" .root }}-{{ .name }}
  namespace: {{ .root.Release.Namespace | quote }}
  labels:
    {{- include "logd.hookLabels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-weight: {{ quote .weight }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # A pod that starts late must not begin its work after Helm has given up.
  activeDeadlineSeconds: {{ add (include "logd.hookTimeout" .root) 25 }}
  template:
    metadata:
      labels:
        {{- include "logd.hookLabels" .root | nindent 8 }}
      {{- with (.root.Values.hooks).podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "logd.hookPod" . | nindent 6 }}
{{- end -}}

{{/* The hosts of the last completed deployment. Takes a dict with the root context, their number, and the hook's events. */}}
{{- define "logd.deployed" -}}
{{- $name := include "logd.name" .root -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-deployed
  namespace: {{ .root.Release.Namespace | quote }}
  labels:
    {{- include "logd.hookLabels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation
data:
  hosts: |
    {{- range until (int .replicas) }}
    {{ $name }}-{{ . }}.{{ include "logd.headlessDomain" $.root }} {{ $name }}-{{ . }}.{{ $.root.Release.Namespace }}.svc
    {{- end }}
{{- end -}}
