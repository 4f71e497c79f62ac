{{- if include "zlayer.isEnabled" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "zlayer.fullname" . | quote }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
spec:
  # However many pods there are, any two may be the majority of a group.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "zlayer.labels" . | nindent 6 }}
{{- end }}
