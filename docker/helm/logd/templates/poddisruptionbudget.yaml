# Two of three replicas must be there to acknowledge a record, so nodes are drained one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "logd.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "logd.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "logd.selector" . | nindent 6 }}
