{{- $name := include "logd.name" . -}}
# One file per pod, because each broker advertises its own addresses.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "logd.labels" . | nindent 4 }}
data:
  # For the hooks.
  replicas: {{ int .Values.replicas | quote }}
  template: {{ include "logd.templateChecksum" . | quote }}
  {{- range until (int .Values.replicas) }}
  {{ $name }}-{{ . }}.toml: |
    {{- include "logd.config" (list $ . $.Values.replicas) | trim | nindent 4 }}
  {{- end }}
{{- with .Values.declaredResources.file }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-resources
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "logd.labels" $ | nindent 4 }}
data:
  resources.toml: {{ quote . }}
{{- end }}
