{{/*
What the chart reads from the cluster, as JSON. `helm template` and Argo CD have no cluster, and every lookup is then empty. With
a cluster, a list is not empty even if it has no items, or its namespace does not exist yet.
*/}}
{{- define "zlayer.cluster" -}}
{{- $name := include "zlayer.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $list := lookup "apps/v1" "StatefulSet" $namespace "" }}
{{- $pods := list }}
{{- range $index := until (int (dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" $namespace $name))) }}
  {{- $pods = append $pods (pick (lookup "v1" "Pod" $namespace (printf "%s-%d" $name $index)) "metadata" "status") }}
{{- end }}
{{- dict
  "isReachable" (not (empty $list))
  "statefulSets" (dig "items" list $list | default list)
  "pods" $pods
  "configMap" (lookup "v1" "ConfigMap" $namespace (printf "%s-cluster" $name))
  "firstStart" (lookup "v1" "ConfigMap" $namespace (printf "%s-first-start" $name))
  | toJson }}
{{- end }}
