{{- if and (include "zlayer.isEnabled" .) .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "zlayer.fullname" . | quote }}
  labels: {{- merge (include "zlayer.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "zlayer.labels" . | nindent 6 }}
  endpoints:
    - port: operations
      {{- if ne .Values.product "etcd" }}
      path: /raft/metrics
      authorization:
        credentials: { name: {{ include "zlayer.tokensSecret" . | quote }}, key: prometheus }
      {{- end }}
{{- end }}
