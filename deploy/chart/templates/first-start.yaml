{{- /*
Pods that have all lost their volumes look like those of a first start. These hooks therefore let the pods create a
cluster only during `helm install`. A hook belongs to no revision, so a rollback does not undo it.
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
data:
  CLUSTER_STATE: {{ .state }}
{{- end }}

{{- if eq .Values.clusterState "auto" }}
{{- include "zlayer.firstStart" (dict "root" . "hook" "pre-install" "state" "new") }}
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
{{- include "zlayer.firstStart" (dict "root" . "hook" "post-install" "state" "existing") }}
{{- end }}
{{- end }}
