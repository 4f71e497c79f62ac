{{- /* The rules that values.schema.json cannot express. This file renders nothing. */}}
{{- $name := .Release.Name }}
{{- $replicas := int .Values.replicas }}
{{- $peers := int .Values.peers }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
  {{- fail "the release name must start with a letter, and have at most 52 letters, digits and hyphens" }}
{{- end }}
{{- if lt $replicas $peers }}
  {{- fail (printf "replicas (%d) must be at least peers (%d), because those pods hold the votes" $replicas $peers) }}
{{- end }}
{{- if and .Values.backup.url (ne .Values.product "sqlite") }}
  {{- fail "backup is only for the product sqlite; docs/operations/kubernetes.md explains how to back up the others" }}
{{- end }}
{{- if and .Values.migrationToken (ne .Values.product "sqlite") }}
  {{- fail "migrationToken is only for the product sqlite" }}
{{- end }}
{{- if and (eq .Values.product "sqlite") (lt (int .Values.terminationGracePeriodSeconds) 40) }}
  {{- fail "terminationGracePeriodSeconds must be at least 40 for sqlite, whose shutdown may take that long" }}
{{- end }}
{{- if and .Values.backup.endpoint (not .Values.backup.url) }}
  {{- fail "backup.endpoint requires backup.url" }}
{{- end }}
{{- if eq .Values.product "etcd" }}
  {{- if ne (empty .Values.tlsSecret) (empty .Values.etcd.clientTlsSecret) }}
    {{- fail "etcd requires both tlsSecret and etcd.clientTlsSecret, or neither" }}
  {{- end }}
  {{- if not (or .Values.tlsSecret .Values.etcd.allowUnauthenticated) }}
    {{- fail "etcd requires tlsSecret and etcd.clientTlsSecret, or etcd.allowUnauthenticated" }}
  {{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- if ne (dig "annotations" "zlayer/product" $.Values.product .metadata) $.Values.product }}
    {{- fail "product cannot change, because the volumes hold the data of the previous one" }}
  {{- end }}
  {{- if lt $peers (int (dig "annotations" "zlayer/peers" 0 .metadata)) }}
    {{- fail "peers cannot decrease, because the other pods would keep their votes" }}
  {{- end }}
  {{- if lt $replicas (int .spec.replicas) }}
    {{- range $index := until $peers }}
      {{- $pod := printf "%s-%d" $name $index }}
      {{- $isReady := false }}
      {{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace $pod) }}
        {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
      {{- end }}
      {{- if not $isReady }}
        {{- fail (printf "cannot scale down while %s is not ready, because another pod may hold its vote" $pod) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
