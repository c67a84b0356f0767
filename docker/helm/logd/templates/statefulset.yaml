{{- include "logd.validate" . -}}
{{- $name := include "logd.name" . -}}
{{- $secrets := include "logd.secrets" . | fromJson -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "logd.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-brokers
  replicas: {{ int .Values.replicas }}
  # A new cluster forms only when all its seeds are running. A rolling update then ignores pods that are down, so preStop guards it.
  podManagementPolicy: Parallel
  {{- if include "logd.lacksPreStop" . }}
  minReadySeconds: 30
  {{- end }}
  selector:
    matchLabels:
      {{- include "logd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "logd.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # Changed settings restart the brokers, but their number does not.
        checksum/config: {{ list .Values.externalListeners (include "logd.config" (list . 0 1)) | toJson | sha256sum | quote }}
        {{- with (.Values.zones).racks }}
        checksum/racks: {{ toJson . | sha256sum | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- /* Values that `helm upgrade --reuse-values` takes from an earlier release lack the key. */}}
      {{- $account := .Values.serviceAccount | default dict }}
      {{- if or $account.create $account.name }}
      serviceAccountName: {{ $account.name | default (include "logd.name" .) | quote }}
      {{- end }}
      # Variables that Kubernetes sets for the Service logd look like settings.
      enableServiceLinks: false
      # Kubernetes kills a pod after this time, even if preStop still waits for another broker.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default 31536000 | int }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "logd.selector" . | nindent 20 }}
        {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      {{- if and (.Values.zones).enabled (not .Values.topologySpreadConstraints) }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              {{- include "logd.selector" . | nindent 14 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: logd
          image: {{ include "logd.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [--config, "/etc/logd/config/$(POD_NAME).toml"]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- if and (.Values.zones).enabled (not (.Values.zones).racks) }}
            # Kubernetes copies this label from the node when it schedules the pod.
            - name: LOGD_NODE__RACK
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            # The image sets these three, so the configuration file cannot.
            - { name: LOGD_NODE__INSECURE, value: {{ or .Values.tls.allowInsecure .Values.tls.migrating (not .Values.tls.secretName) | quote }} }
            - { name: LOGD_ADMIN__ADDR, value: "{{ .Values.bindAddress }}:9644" }
            - { name: LOGD_RPC__ADDR, value: "{{ .Values.bindAddress }}:9645" }
            # For logctl in this container.
            - { name: LOGCTL_BROKERS, value: "$(POD_NAME).{{ include "logd.domain" . }}:9092" }
            - { name: LOGCTL_RPC, value: "$(POD_NAME).{{ include "logd.domain" . }}:9645" }
            {{- if .Values.tls.secretName }}
            - { name: LOGCTL_TLS, value: /etc/logd/tls }
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: admin, containerPort: 9644 }
            - { name: rpc, containerPort: 9645 }
            {{- range include "logd.servicePorts" . | fromJson }}
            - { containerPort: {{ int . }} }
            {{- end }}
            {{- range .Values.externalListeners }}
            - { name: {{ quote .name }}, containerPort: {{ int .port }} }
            {{- end }}
          {{- if not (include "logd.lacksPreStop" .) }}
          # A terminating pod keeps serving until every partition has a majority without it.
          lifecycle:
            preStop:
              exec:
                command:
                  - /usr/local/bin/logctl
                  - helm-hook
                  - --rpc-tls={{ include "logd.rpcTls" . }}
                  - pre-stop
                  - --service={{ include "logd.headlessDomain" . }}
          {{- end }}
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
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          # No subPath: Kubernetes would not update such a file when a certificate is renewed.
          volumeMounts:
            - { name: data, mountPath: /var/lib/logd }
            - { name: config, mountPath: /etc/logd/config, readOnly: true }
            {{- if include "logd.hasHooks" . }}
            - { name: deployed, mountPath: /etc/logd/deployed, readOnly: true }
            {{- end }}
            {{- range $directory, $_ := $secrets }}
            - { name: {{ $directory }}, mountPath: /etc/logd/{{ $directory }}, readOnly: true }
            {{- end }}
            {{- if .Values.declaredResources.file }}
            - { name: resources, mountPath: /etc/logd/resources, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- if include "logd.hasHooks" . }}
        - name: deployed
          configMap: { name: {{ $name }}-deployed, optional: true }
        {{- end }}
        {{- range $directory, $secret := $secrets }}
        - name: {{ $directory }}
          secret: { secretName: {{ quote $secret }}, defaultMode: 0440 }
        {{- end }}
        {{- if .Values.declaredResources.file }}
        {{- include "logd.resourcesVolume" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.storage.size }} } }
