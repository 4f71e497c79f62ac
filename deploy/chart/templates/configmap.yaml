{{- if include "zlayer.isEnabled" . }}
# These entries matter only to a pod that is starting or empty. They are not in the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "zlayer.fullname" . }}-cluster
  labels: {{- include "zlayer.labels" . | nindent 4 }}
data:
  # first-start.yaml overrides this during the installation.
  CLUSTER_STATE: {{ eq .Values.clusterState "new" | ternary "new" "existing" }}
  {{- if eq .Values.product "etcd" }}
  {{- $members := list }}
  {{- range $index := until (int .Values.replicas) }}
    {{- $pod := printf "%s-%d" (include "zlayer.fullname" $) $index }}
    {{- $url := printf "%s://%s.%s:2380" (include "zlayer.scheme" $) $pod (include "zlayer.domain" $) }}
    {{- $members = append $members (printf "%s=%s" $pod $url) }}
  {{- end }}
  MEMBERS: {{ join "," $members }}
  {{- end }}
{{- end }}
