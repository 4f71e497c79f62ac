{{- if include "zlayer.isEnabled" . }}
# Gives each pod a name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "zlayer.fullname" . }}-peers
  labels: {{- include "zlayer.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # No pod becomes ready before it has reached its peers.
  publishNotReadyAddresses: true
  selector: {{- include "zlayer.labels" . | nindent 4 }}
  ports:
    - { name: operations, port: 9090, appProtocol: http }
    # A mesh that detects HTTP here would reject the upgrade to the peer protocol.
    - { name: peer, port: {{ include "zlayer.peerPort" . }}, appProtocol: tcp }
---
{{- $service := .Values.service | default dict }}
# Sends clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "zlayer.fullname" . | quote }}
  labels: {{- merge (include "zlayer.labels" . | fromYaml) ($service.labels | default dict) | toYaml | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- if eq .Values.product "sqlite" }}
  # The requests of a transaction must reach the same pod.
  sessionAffinity: ClientIP
  {{- end }}
  selector: {{- include "zlayer.labels" . | nindent 4 }}
  ports:
    - name: client
      port: {{ $service.port | default (include "zlayer.clientPort" .) }}
      targetPort: client
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
      {{- /* etcd serves gRPC and HTTP/1.1 on one port, and the protocol of your own program is unknown. */}}
      {{- $protocol := eq .Values.product "sqlite" | ternary (include "zlayer.scheme" .) "tcp" }}
      appProtocol: {{ $service.appProtocol | default $protocol }}
{{- end }}
