{{- /*
Pods that have all lost their volumes look like those of a first start, so they create a cluster only with permission.
With clusterState=auto, the revision that creates the StatefulSet has three hooks:

1. A ConfigMap grants the permission. It is a hook because `helm rollback` would restore an ordinary object.
2. A Job waits for the first pod. Without --wait, Helm would otherwise run the next hook at once.
3. An empty ConfigMap of the same name withdraws the permission.

Helm skips the last hook if it times out, so withdraw-permission.yaml withdraws the permission too.
*/}}

{{- /* What this revision does with the permission: grant, withdraw, keep, or nothing if there is none. */}}
{{- define "zlayer.permissionAction" }}
{{- $cluster := include "zlayer.cluster" . | fromJson }}
{{- $statefulSet := include "zlayer.statefulSet" (dict "root" . "cluster" $cluster) | fromJson }}
{{- $isAuto := eq .Values.clusterState "auto" }}
{{- /* An upgrade is a first start if it adds the chart as a dependency. If only the StatefulSet was deleted, the ConfigMaps exist. */}}
{{- $isFirst := and (not $statefulSet) (or .Release.IsInstall (not (or $cluster.configMap $cluster.firstStart))) }}
{{- if and $isFirst $isAuto }}grant
{{- else if dig "data" "CLUSTER_STATE" "" $cluster.firstStart }}
  {{- /* The first start has timed out, or was in maintenance. The permission is needed until a pod is ready. */}}
  {{- if and $isAuto (not (dig "status" "readyReplicas" 0 $statefulSet)) }}keep{{ else }}withdraw{{ end }}
{{- end }}
{{- end }}

{{- define "zlayer.firstStart" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "zlayer.fullname" .root }}-first-start
  labels: {{- include "zlayer.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-weight: "1"
{{- if .isNew }}
data:
  CLUSTER_STATE: new
{{- end }}
{{- end }}

{{- if include "zlayer.isEnabled" . }}
{{- $action := include "zlayer.permissionAction" . }}
{{- if eq $action "grant" }}
{{- include "zlayer.firstStart" (dict "root" . "hook" "pre-install,pre-upgrade" "isNew" true) }}
{{- if not .Values.maintenance }}
---
# Delays the next hook until the cluster exists.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "zlayer.fullname" . }}-wait
  labels: {{- include "zlayer.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  template:
    spec:
      {{- include "zlayer.podSettings" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: OnFailure
      containers:
        - name: wait
          image: {{ quote .Values.image }}
          command:
            - node
            - --eval
            - >-
              setInterval(() => fetch(process.argv[1]).then(({ ok }) => ok && process.exit(), console.error), 1000)
            - http://{{ include "zlayer.fullname" . }}-0.{{ include "zlayer.domain" . }}:9090/readyz
          resources: { limits: { cpu: 250m, memory: 128Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
{{- include "zlayer.firstStart" (dict "root" . "hook" "post-install,post-upgrade" "isNew" false) }}
{{- end }}
{{- else if eq $action "withdraw" }}
{{- include "zlayer.firstStart" (dict "root" . "hook" "pre-install,pre-upgrade" "isNew" false) }}
{{- end }}
{{- end }}
