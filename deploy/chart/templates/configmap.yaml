{{- $name := printf "%s-cluster" .Release.Name }}
{{- $state := .Values.clusterState }}
{{- if eq $state "auto" }}
  {{- $state = dig "data" "CLUSTER_STATE" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
  {{- if dig "status" "readyReplicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) }}
    {{- $state = "existing" }}
  {{- end }}
{{- end -}}
# These variables matter only to a starting pod. They are not in the pod template, so that scaling restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
data:
  {{- with $state }}
  # Overrides the value of first-start.yaml.
  CLUSTER_STATE: {{ . }}
  {{- end }}
  {{- if eq .Values.product "etcd" }}
  {{- $members := list }}
  {{- range $index := until (int .Values.replicas) }}
    {{- $pod := printf "%s-%d" $.Release.Name $index }}
    {{- $url := printf "%s://%s.%s:2380" (include "zlayer.scheme" $) $pod (include "zlayer.domain" $) }}
    {{- $members = append $members (printf "%s=%s" $pod $url) }}
  {{- end }}
  MEMBERS: {{ join "," $members }}
  {{- end }}
