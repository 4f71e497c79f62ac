# Gives each pod a name.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-peers
  labels: {{- include "zlayer.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # No pod becomes ready before it has reached its peers.
  publishNotReadyAddresses: true
  selector: {{- include "zlayer.labels" . | nindent 4 }}
  ports:
    - { name: peer, port: {{ include "zlayer.peerPort" . }} }
    - { name: operations, port: 9090 }
---
# Sends clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .Release.Name }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
spec:
  {{- if eq .Values.product "sqlite" }}
  # The requests of a transaction must reach the same pod.
  sessionAffinity: ClientIP
  {{- end }}
  selector: {{- include "zlayer.labels" . | nindent 4 }}
  ports:
    - { name: client, port: {{ include "zlayer.clientPort" . }} }
