# A cluster of three brokers:
#   kubectl apply -f docker/kubernetes/logd.yaml
# Clients in Kubernetes connect to logd:9092, from other namespaces to logd.NAMESPACE:9092. There is no
# authentication: anyone who can reach the ports can read and write everything.

# Headless Service for names such as logd-0.logd-brokers. Brokers need these to form a cluster, before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: logd-brokers
  labels: { app.kubernetes.io/name: logd }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: logd }
  ports:
    - { name: kafka, port: 9092 }
    - { name: admin, port: 9644 }
    - { name: rpc, port: 9645 }
---
# The address for bootstrap.servers: any ready broker.
apiVersion: v1
kind: Service
metadata:
  name: logd
  labels: { app.kubernetes.io/name: logd }
spec:
  selector: { app.kubernetes.io/name: logd }
  ports:
    - { name: kafka, port: 9092 }
    - { name: rpc, port: 9645 }
---
# Two of three replicas must be there to acknowledge a record, so nodes are drained one at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: logd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: logd }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: logd
  labels: { app.kubernetes.io/name: logd }
spec:
  serviceName: logd-brokers
  replicas: 3
  # A new cluster forms only when all its seeds are running. A rolling update then ignores pods that are down, so preStop guards it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app.kubernetes.io/name: logd }
  template:
    metadata:
      labels: { app.kubernetes.io/name: logd }
    spec:
      # Variables that Kubernetes sets for the Service logd look like settings.
      enableServiceLinks: false
      # One year. Kubernetes kills a pod after this time, even if preStop still waits for another broker.
      terminationGracePeriodSeconds: 31536000
      affinity:
        podAntiAffinity:
          # With requiredDuringScheduling.. a cluster of fewer than three nodes could not start it.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app.kubernetes.io/name: logd }
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: logd
          image: logd:0.1.6
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # The initial brokers. Keep this list when scaling up: new brokers join through it.
            - name: LOGD_NODE__SEEDS
              value: logd-0.logd-brokers:9645,logd-1.logd-brokers:9645,logd-2.logd-brokers:9645
            - name: LOGD_RPC__ADVERTISE
              value: $(POD_NAME).logd-brokers:9645
            - name: LOGD_KAFKA__ADVERTISE
              value: $(POD_NAME).logd-brokers.$(POD_NAMESPACE).svc:9092
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: admin, containerPort: 9644 }
            - { name: rpc, containerPort: 9645 }
          # A terminating pod keeps serving until every partition has a majority without it.
          lifecycle:
            preStop:
              exec:
                command: [/usr/local/bin/logctl, helm-hook, pre-stop, --service=logd-brokers]
          # Also succeeds during log recovery and cluster formation, so a slow startup is not killed.
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A graceful shutdown can take 30 seconds.
            terminationGracePeriodSeconds: 45
          readinessProbe:
            httpGet: { path: "/readyz?in_sync", port: admin }
            periodSeconds: 2
            failureThreshold: 8
            timeoutSeconds: 5
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/logd }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 20Gi } }
