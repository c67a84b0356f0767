# One unsecured broker, and the values for scheduling and settings.
replicas: 1
fullnameOverride: events
image: { repository: registry.example.com/logd, tag: "1", pullSecrets: [registry] }
storage: { size: 1Gi, className: fast }
config:
  topics: { auto_create: false, retention_ms: 3d, segment_bytes: 1073741824 }
  kafka_names: { max.connections: 5000 }
nodeSelector: { disk: ssd }
tolerations: [{ key: dedicated, operator: Exists }]
topologySpreadConstraints: [{ maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule }]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{ matchExpressions: [{ key: pool, operator: Exists }] }]
priorityClassName: high
podAnnotations: { team: data }
podLabels: { team: data }
extraEnv: [{ name: LOGD_LOG__FORMAT, value: json }]
extraVolumes: [{ name: audit, emptyDir: {} }]
extraVolumeMounts: [{ name: audit, mountPath: /var/log/logd }]
metrics: { serviceMonitor: { enabled: true } }
