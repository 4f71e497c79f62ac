{{/* The pod template of the StatefulSet. */}}
{{- define "zlayer.pod" -}}
{{- $product := include (printf "zlayer.product.%s" .Values.product) . | fromYaml }}
{{- $secrets := include "zlayer.secrets" . | fromYaml }}
{{- /* Without a cluster, no hook could withdraw a permission that a failed `helm install` has left behind. */}}
{{- $hasHooks := (include "zlayer.cluster" . | fromJson).isReachable -}}
metadata:
  labels: {{- merge (include "zlayer.labels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 4 }}
  annotations: {{ toJson .Values.podAnnotations }}
spec:
  {{- include "zlayer.podSettings" . | nindent 2 }}
  automountServiceAccountToken: {{ not (empty .Values.serviceAccountName) }}
  # A Service named etcd would otherwise add ETCD_* variables.
  enableServiceLinks: false
  # The program is then not process 1, which ignores SIGTERM until it has a handler.
  shareProcessNamespace: true
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  {{- $selector := dict "matchLabels" (include "zlayer.labels" . | fromYaml) }}
  {{- $zones := dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" }}
  topologySpreadConstraints:
    {{- range .Values.topologySpreadConstraints | default (list $zones) }}
    - {{ merge (deepCopy .) (hasKey . "labelSelector" | ternary dict (dict "labelSelector" $selector)) | toJson }}
    {{- end }}
  {{- $affinity := deepCopy (.Values.affinity | default dict) }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
  {{- $apart := $affinity.podAntiAffinity | default dict }}
  {{- if .Values.requireSpread }}
    {{- $required := $apart.requiredDuringSchedulingIgnoredDuringExecution | default list }}
    {{- $_ := set $apart "requiredDuringSchedulingIgnoredDuringExecution" (append $required $term) }}
  {{- else if not $apart }}
    {{- $_ := set $apart "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
  {{- end }}
  affinity: {{ set $affinity "podAntiAffinity" $apart | toJson }}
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
        - configMapRef: { name: {{ include "zlayer.fullname" . }}-cluster }
        {{- if $hasHooks }}
        - configMapRef: { name: {{ include "zlayer.fullname" . }}-first-start, optional: true }
        {{- end }}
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
        - { name: cluster, mountPath: /etc/zlayer/cluster, readOnly: true }
        {{- range $folder, $_ := $secrets }}
        - { name: {{ $folder }}, mountPath: /etc/zlayer/{{ $folder }}, readOnly: true }
        {{- end }}
        {{- range .Values.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - { name: tmp, emptyDir: {} }
    # Unlike variables, these files change while the pod runs. An entry of the second source replaces that of the first.
    - name: cluster
      projected:
        sources:
          - configMap: { name: {{ include "zlayer.fullname" . }}-cluster }
          {{- if $hasHooks }}
          - configMap: { name: {{ include "zlayer.fullname" . }}-first-start, optional: true }
          {{- end }}
    {{- range $folder, $secret := $secrets }}
    - { name: {{ $folder }}, secret: { secretName: {{ quote $secret }} } }
    {{- end }}
    {{- range .Values.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}

{{/* Changes exactly when Kubernetes replaces the pods. Comments and layout do not count. */}}
{{- define "zlayer.podHash" -}}
{{ include "zlayer.pod" . | fromYaml | toJson | sha256sum }}
{{- end }}
