{{- $monitor := .Values.metrics.serviceMonitor -}}
{{- if $monitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "logd.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- mergeOverwrite (include "logd.labels" . | fromYaml) $monitor.labels | toYaml | nindent 4 }}
spec:
  # The headless Service also lists brokers that are not ready.
  selector:
    matchLabels:
      {{- include "logd.selector" . | nindent 6 }}
      app.kubernetes.io/component: brokers
  endpoints:
    - port: admin
      path: /metrics
      interval: {{ $monitor.interval }}
      {{- with .Values.metrics.tokenSecretName }}
      authorization:
        credentials: { name: {{ quote . }}, key: token }
      {{- end }}
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ quote $monitor.job }} }
        # A pod's address changes with each restart, but its name does not.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
