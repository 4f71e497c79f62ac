{{/*
`helm upgrade --reuse-values` also reuses the defaults of the previous chart, so a value that was added after 0.1.0 may be absent.
*/}}
{{- define "zlayer.isEnabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end }}

{{/* In a parent chart, .Chart.Name is the alias of the dependency. */}}
{{- define "zlayer.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{/* The name of the StatefulSet and the Service, and the prefix of all others. A parent chart uses the release's name itself. */}}
{{- define "zlayer.fullname" -}}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if contains "/charts/" .Template.BasePath }}{{ .Release.Name }}-{{ include "zlayer.name" . | lower | replace "_" "-" }}
{{- else }}{{ .Release.Name }}
{{- end }}
{{- end }}

{{/* No label has a version: Kubernetes rejects an upgrade that changes a selector or a volume claim template. */}}
{{- define "zlayer.labels" -}}
app.kubernetes.io/name: {{ include "zlayer.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A pod is reachable at POD.DOMAIN. */}}
{{- define "zlayer.domain" -}}
{{ include "zlayer.fullname" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "zlayer.scheme" -}}
{{ if .Values.tlsSecret }}https{{ else }}http{{ end }}
{{- end }}

{{- define "zlayer.clientPort" -}}
{{ if eq .Values.product "etcd" }}2379{{ else }}8080{{ end }}
{{- end }}

{{- define "zlayer.peerPort" -}}
{{ if eq .Values.product "etcd" }}2380{{ else }}9000{{ end }}
{{- end }}

{{- define "zlayer.peers" -}}
{{- range $index := until (int .Values.peers) -}}
{{ if $index }},{{ end }}{{ include "zlayer.fullname" $ }}-{{ $index }}.{{ include "zlayer.domain" $ }}:9000
{{- end }}
{{- end }}

{{- define "zlayer.tokensSecret" -}}
{{ .Values.tokensSecret | default (printf "%s-tokens" (include "zlayer.fullname" .)) }}
{{- end }}

{{/* The Secrets that a pod mounts, by their folder in /etc/zlayer. */}}
{{- define "zlayer.secrets" -}}
{{- if ne .Values.product "etcd" }}
tokens: {{ include "zlayer.tokensSecret" . | quote }}
{{- end }}
{{- with .Values.tlsSecret }}
tls: {{ quote . }}
{{- end }}
{{- with .Values.etcd.clientTlsSecret }}
client-tls: {{ quote . }}
{{- end }}
{{- end }}

{{/* What the pods of the StatefulSet and the pod of the hook have in common. */}}
{{- define "zlayer.podSettings" -}}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $_ := set $security "fsGroupChangePolicy" "OnRootMismatch" -}}
securityContext: {{- mergeOverwrite $security .Values.podSecurityContext | toYaml | nindent 2 }}
{{- range $field, $value := pick .Values "imagePullSecrets" "serviceAccountName" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Returns the release's StatefulSet, or {}, as JSON. Takes the root and the result of zlayer.cluster. */}}
{{- define "zlayer.statefulSet" -}}
{{- $found := dict }}
{{- range .cluster.statefulSets }}
  {{- if eq .metadata.name (include "zlayer.fullname" $.root) }}{{ $found = . }}{{ end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* The command that deletes the pods, for example if none is ready, and Kubernetes therefore does not replace them. */}}
{{- define "zlayer.deletePods" -}}
kubectl delete pods --namespace {{ .Release.Namespace }} --selector app.kubernetes.io/instance={{ .Release.Name }},app.kubernetes.io/name={{ include "zlayer.name" . }}
{{- end }}

{{/* The commands that precede an upgrade with larger volumes. They stop no pod. */}}
{{- define "zlayer.enlargeVolumes" -}}
{{- $name := include "zlayer.fullname" .root }}
{{- $claims := list }}
{{- range $index := until (int .root.Values.replicas) }}{{ $claims = append $claims (printf "data-%s-%d" $name $index) }}{{ end -}}
kubectl patch pvc --namespace {{ .root.Release.Namespace }} {{ join " " $claims }} --patch '{"spec":{"resources":{"requests":{"storage":"{{ .size }}"}}}}'
kubectl delete statefulset --namespace {{ .root.Release.Namespace }} {{ $name }} --cascade=orphan
{{- end }}
