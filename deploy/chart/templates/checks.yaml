{{- /* The rules that values.schema.json cannot express. This file renders nothing. */}}
{{- if include "zlayer.isEnabled" . }}
{{- $name := include "zlayer.fullname" . }}
{{- $cluster := include "zlayer.cluster" . | fromJson }}
{{- $replicas := int .Values.replicas }}
{{- $peers := int .Values.peers }}

{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
  {{- fail (printf "the name %s must start with a letter, and have at most 52 letters, digits and hyphens: set fullnameOverride" $name) }}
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

{{- if not $cluster.isReachable }}
  {{- $missing := list }}
  {{- if eq .Values.clusterState "auto" }}
    {{- $missing = append $missing "clusterState, to new for the first start and to existing once the pods are ready" }}
  {{- end }}
  {{- if and (ne .Values.product "etcd") (not .Values.tokensSecret) }}
    {{- $missing = append $missing "tokensSecret, to a Secret with the keys peer, operator, application and prometheus" }}
  {{- end }}
  {{- with $missing }}
    {{- fail (printf "the chart is rendered without a cluster, as by helm template or Argo CD, so set %s" (join "; and " .)) }}
  {{- end }}
{{- end }}

{{- /* A StatefulSet with another name would start with empty volumes, and Helm would delete the running one. */}}
{{- range $cluster.statefulSets }}
  {{- $annotations := .metadata.annotations | default dict }}
  {{- $isOwn := and (hasKey $annotations "zlayer/product") (eq (dig "labels" "app.kubernetes.io/instance" "" .metadata) $.Release.Name) }}
  {{- if and $isOwn (eq (dig "zlayer/chart" $.Chart.Name $annotations) $.Chart.Name) }}
    {{- $label := dig "labels" "app.kubernetes.io/name" "" .metadata }}
    {{- if or (ne .metadata.name $name) (ne $label (include "zlayer.name" $)) }}
      {{- fail (printf "the data belongs to the StatefulSet %s, so set fullnameOverride=%s and nameOverride=%s" .metadata.name .metadata.name $label) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- with include "zlayer.statefulSet" (dict "root" . "cluster" $cluster) | fromJson }}
  {{- $annotations := .metadata.annotations | default dict }}
  {{- if ne (dig "zlayer/product" $.Values.product $annotations) $.Values.product }}
    {{- fail "product cannot change, because the volumes hold the data of the previous one" }}
  {{- end }}
  {{- if lt $peers (int (dig "zlayer/peers" 0 $annotations)) }}
    {{- fail "peers cannot decrease, because the other pods would keep their votes" }}
  {{- end }}
  {{- if ne (dig "zlayer/storage-class" $.Values.storage.className $annotations) $.Values.storage.className }}
    {{- fail "storage.className cannot change: restore a backup into a new installation" }}
  {{- end }}
  {{- if ne (dig "zlayer/storage-size" $.Values.storage.size $annotations) $.Values.storage.size }}
    {{- $commands := include "zlayer.enlargeVolumes" (dict "root" $ "size" $.Values.storage.size) }}
    {{- fail (printf "an upgrade cannot change storage.size by itself. To enlarge the volumes, run this and upgrade again:\n%s" $commands) }}
  {{- end }}

  {{- /*
  Kubernetes replaces the pods from the last to the first, and waits for each to be ready, but ignores those with a lower number.
  The danger is therefore a ready pod above one that is down. A release that has failed on the last pod can be corrected.
  */}}
  {{- $replacesPods := ne (dig "zlayer/pod-hash" "" $annotations) (include "zlayer.podHash" $) }}
  {{- $isChecked := and $replacesPods (not $.Values.maintenance) (ne (int $.Values.allowDowntimeInRevision) (int $.Release.Revision)) }}
  {{- $scalesDown := lt $replicas (int .spec.replicas) }}
  {{- $down := "" }}
  {{- range $index, $pod := $cluster.pods }}
    {{- $podName := printf "%s-%d" $name $index }}
    {{- $isReady := false }}
    {{- range dig "status" "conditions" list $pod }}
      {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
    {{- end }}
    {{- /* A pod that is shutting down, as in a drain, is still reported as ready for some seconds. */}}
    {{- $isReady = and $isReady (not (dig "metadata" "deletionTimestamp" "" $pod)) }}
    {{- if and (not $isReady) $scalesDown (lt $index $peers) }}
      {{- fail (printf "cannot scale down while %s is not ready, because another pod may hold its vote" $podName) }}
    {{- else if not $isReady }}
      {{- $down = $down | default $podName }}
    {{- else if and $down $isChecked (lt $index $replicas) }}
      {{- $problem := printf "%s is not ready, and Kubernetes would stop %s too, which may stop a majority" $down $podName }}
      {{- fail (printf "%s. Wait for it, or set allowDowntimeInRevision=%d" $problem (int $.Release.Revision)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
