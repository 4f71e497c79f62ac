{{- if and (include "zlayer.isEnabled" .) (ne .Values.product "etcd") (not .Values.tokensSecret) }}
{{- $name := include "zlayer.tokensSecret" . }}
{{- $previous := lookup "v1" "Secret" .Release.Namespace $name -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
  annotations:
    # Like the volumes, the tokens outlive the release.
    helm.sh/resource-policy: keep
data:
  {{- range compact (list "peer" "operator" "application" "prometheus" (ternary "" "migration" (empty .Values.migrationToken))) }}
  {{ . }}: {{ dig "data" . (randAlphaNum 48 | b64enc) $previous | quote }}
  {{- end }}
{{- end }}
