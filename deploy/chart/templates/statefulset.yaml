{{- $product := include (printf "zlayer.product.%s" .Values.product) . | fromYaml }}
{{- $secrets := include "zlayer.secrets" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .Release.Name }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
  annotations:
    # The next upgrade checks its values against these.
    zlayer/product: {{ .Values.product }}
    zlayer/peers: {{ quote .Values.peers }}
spec:
  serviceName: {{ .Release.Name }}-peers
  replicas: {{ .Values.replicas }}
  # No pod is ready before a majority runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # A release that fails just after its start must not reach the next pod.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "zlayer.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "zlayer.labels" . | nindent 8 }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- include "zlayer.podSettings" . | nindent 6 }}
      automountServiceAccountToken: {{ not (empty .Values.serviceAccountName) }}
      # A Service named etcd would otherwise add ETCD_* variables.
      enableServiceLinks: false
      # The program is then not process 1, which ignores SIGTERM until it has a handler.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.requireSpread }}
          labelSelector:
            matchLabels: {{- include "zlayer.labels" . | nindent 14 }}
      affinity:
        podAntiAffinity:
          {{- $selector := dict "matchLabels" (include "zlayer.labels" . | fromYaml) }}
          {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector | toJson }}
          {{- if .Values.requireSpread }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, podAffinityTerm: {{ $term }} }]
          {{- end }}
      containers:
        - name: {{ .Values.product }}
          image: {{ quote .Values.image }}
          {{- if .Values.maintenance }}
          command: [node, --eval, "setInterval(() => {}, 60000)"]
          {{- else }}
          {{- with .Values.command | default $product.command }}
          command: {{ toJson . }}
          {{- end }}
          # Long enough for a busy event loop. A starting pod is live, so no startup probe is needed.
          livenessProbe:
            httpGet: { path: /livez, port: operations }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          # Longer than an election, during which etcd's probe waits for a read.
          readinessProbe:
            httpGet: { path: /readyz, port: operations }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 5
          {{- /* zlayer-sqlite waits by itself, and meanwhile asks its clients to reconnect. */}}
          {{- if ne .Values.product "sqlite" }}
          lifecycle:
            # The Service still sends new connections for a moment after the pod's deletion.
            preStop:
              sleep: { seconds: 5 }
          {{- end }}
          envFrom:
            - configMapRef: { name: {{ .Release.Name }}-cluster }
            - configMapRef: { name: {{ .Release.Name }}-first-start, optional: true }
            {{- range .Values.envFrom }}
            - {{ toJson . }}
            {{- end }}
          env:
            - name: NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            {{- if eq .Values.product "groups" }}
            - name: ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            {{- end }}
            {{- range .Values.env }}
            {{- $_ := unset $product.env .name }}
            {{- end }}
            {{- range $name, $value := $product.env }}
            - { name: {{ $name }}, value: {{ quote $value }} }
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: client, containerPort: {{ include "zlayer.clientPort" . }} }
            - { name: peer, containerPort: {{ include "zlayer.peerPort" . }} }
            - { name: operations, containerPort: 9090 }
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tmp, mountPath: /tmp }
            {{- range $folder, $_ := $secrets }}
            - { name: {{ $folder }}, mountPath: /etc/zlayer/{{ $folder }}, readOnly: true }
            {{- end }}
            {{- range .Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        {{- range $folder, $secret := $secrets }}
        - { name: {{ $folder }}, secret: { secretName: {{ quote $secret }} } }
        {{- end }}
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
