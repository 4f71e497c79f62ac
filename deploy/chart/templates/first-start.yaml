{{- /*
Pods that have all lost their volumes look like those of a first start. One hook therefore creates a ConfigMap that lets
them create a cluster, and a later hook empties it. Helm does not roll back what a hook has created.
*/}}
{{- define "zlayer.firstStart" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .root.Release.Name }}-first-start
  labels: {{- include "zlayer.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .hook }}
    helm.sh/hook-weight: "1"
{{- if .isNew }}
data:
  CLUSTER_STATE: new
{{- end }}
{{- end }}

{{- /* An earlier installation may have timed out, or been in maintenance, and so not have emptied the ConfigMap. */}}
{{- $readyCount := dig "status" "readyReplicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name) }}
{{- if or (eq .Values.clusterState "existing") $readyCount }}
{{- include "zlayer.firstStart" (dict "root" . "hook" "pre-install,pre-upgrade" "isNew" false) }}
{{- else if eq .Values.clusterState "auto" }}
{{- include "zlayer.firstStart" (dict "root" . "hook" "pre-install" "isNew" true) }}
{{- if not .Values.maintenance }}
---
# Delays the next hook until the cluster exists.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-wait
  labels: {{- include "zlayer.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install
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
            - http://{{ .Release.Name }}-0.{{ include "zlayer.domain" . }}:9090/readyz
          resources: { limits: { cpu: 250m, memory: 128Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
{{- include "zlayer.firstStart" (dict "root" . "hook" "post-install" "isNew" false) }}
{{- end }}
{{- end }}
