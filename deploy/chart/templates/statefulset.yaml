{{- if include "zlayer.isEnabled" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "zlayer.fullname" . | quote }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
  annotations:
    # The next upgrade checks its values against these.
    zlayer/product: {{ .Values.product }}
    zlayer/peers: {{ quote .Values.peers }}
    zlayer/chart: {{ quote .Chart.Name }}
    zlayer/storage-size: {{ quote .Values.storage.size }}
    zlayer/storage-class: {{ quote .Values.storage.className }}
    zlayer/pod-hash: {{ include "zlayer.podHash" . | quote }}
spec:
  serviceName: {{ include "zlayer.fullname" . }}-peers
  replicas: {{ .Values.replicas }}
  # No pod is ready before a majority runs. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # A release that fails just after its start must not reach the next pod.
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "zlayer.labels" . | nindent 6 }}
  template: {{- include "zlayer.pod" . | nindent 4 }}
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
{{- end }}
