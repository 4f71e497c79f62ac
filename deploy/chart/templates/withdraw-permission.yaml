{{- /*
Withdraws the permission of first-start.yaml once the first pod is ready, however long that takes. These objects are not
hooks, so they outlive an installation that has timed out. A Job cannot be changed, so each revision has its own.
*/}}
{{- if and (include "zlayer.isEnabled" .) (has (include "zlayer.permissionAction" .) (list "grant" "keep")) }}
{{- $name := include "zlayer.fullname" . }}
{{- $podsAccount := lookup "v1" "ServiceAccount" .Release.Namespace (.Values.serviceAccountName | default "default") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-withdraw
  labels: {{- include "zlayer.labels" . | nindent 4 }}
# The Job runs the image of the pods.
imagePullSecrets: {{ dig "imagePullSecrets" list $podsAccount | toJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-withdraw
  labels: {{- include "zlayer.labels" . | nindent 4 }}
rules:
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-first-start], verbs: [patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-withdraw
  labels: {{- include "zlayer.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-withdraw }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-withdraw, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ trunc 48 $name | trimSuffix "-" }}-withdraw-{{ .Release.Revision }}
  labels: {{- include "zlayer.labels" . | nindent 4 }}
spec:
  # The program never fails, so only evictions count.
  backoffLimit: 1000
  template:
    spec:
      {{- omit (include "zlayer.podSettings" . | fromYaml) "serviceAccountName" | toYaml | nindent 6 }}
      serviceAccountName: {{ $name }}-withdraw
      restartPolicy: OnFailure
      # The program is then not process 1, which ignores SIGTERM.
      shareProcessNamespace: true
      containers:
        - name: withdraw
          image: {{ quote .Values.image }}
          command:
            - node
            - --eval
            - |
              const [probe, path, tokenFile] = process.argv.slice(1);
              // The API server's certificate need not name kubernetes.default.svc.
              const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port } = process.env;
              const configMap = `https://${host.includes(':') ? `[${host}]` : host}:${port}${path}`;
              let wasReady = false;
              async function withdraw() {
                wasReady ||= (await fetch(probe)).ok;
                if (!wasReady) return;
                const authorization = `Bearer ${fs.readFileSync(tokenFile, 'utf8')}`;
                const headers = { authorization, 'content-type': 'application/merge-patch+json' };
                const response = await fetch(configMap, { method: 'PATCH', headers, body: '{"data":null}' });
                // The ConfigMap is missing after --no-hooks, and while the last hook replaces it.
                if (response.ok || response.status === 404) process.exit();
                console.error(await response.text());
              }
              setInterval(() => withdraw().catch((error) => console.error(String(error.cause ?? error))), 1000);
            - http://{{ $name }}-0.{{ include "zlayer.domain" . }}:9090/readyz
            - /api/v1/namespaces/{{ .Release.Namespace }}/configmaps/{{ $name }}-first-start
            - /var/run/secrets/kubernetes.io/serviceaccount/token
          env:
            - { name: NODE_EXTRA_CA_CERTS, value: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt }
          resources: { limits: { cpu: 250m, memory: 128Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
{{- end }}
