{{- /*
Pods that have all lost their volumes look like those of a first start. One hook therefore creates a ConfigMap that lets
them create a cluster, and a later hook empties it. Helm does not roll back what a hook has created. These hooks
exist only in the revision that creates the StatefulSet, and only with clusterState=auto.
*/}}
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
{{- $cluster := include "zlayer.cluster" . | fromJson }}
{{- $statefulSet := include "zlayer.statefulSet" (dict "root" . "cluster" $cluster) | fromJson }}
{{- /* An upgrade is a first start if it adds the chart as a dependency. A StatefulSet that was merely deleted leaves the rest. */}}
{{- $isFirst := and (not $statefulSet) (or .Release.IsInstall (not (or $cluster.configMap $cluster.firstStart))) }}
{{- if and $isFirst (eq .Values.clusterState "auto") }}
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
{{- else if dig "data" "CLUSTER_STATE" "" $cluster.firstStart }}
{{- /* The first start has timed out, or was in maintenance, and so has not emptied the ConfigMap. */}}
{{- if or (ne .Values.clusterState "auto") (dig "status" "readyReplicas" 0 $statefulSet) }}
{{- include "zlayer.firstStart" (dict "root" . "hook" "pre-install,pre-upgrade" "isNew" false) }}
{{- end }}
{{- end }}
{{- end }}
