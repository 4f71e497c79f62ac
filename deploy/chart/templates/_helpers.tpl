{{/* No label has a version: Kubernetes rejects an upgrade that changes a selector or a volume claim template. */}}
{{- define "zlayer.labels" -}}
app.kubernetes.io/name: zlayer
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A pod is reachable at POD.DOMAIN. */}}
{{- define "zlayer.domain" -}}
{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc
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
{{ if $index }},{{ end }}{{ $.Release.Name }}-{{ $index }}.{{ include "zlayer.domain" $ }}:9000
{{- end }}
{{- end }}

{{- define "zlayer.tokensSecret" -}}
{{ .Values.tokensSecret | default (printf "%s-tokens" .Release.Name) }}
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
{{- range $field, $value := pick .Values "imagePullSecrets" "serviceAccountName" "nodeSelector" "tolerations" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}
