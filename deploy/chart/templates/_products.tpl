{{/*
The command and the variables of each product. Kubernetes replaces $(NAME) with the name of the pod, and the other
$(...) with the entries of configmap.yaml. The data is in a subdirectory, because the volume's root belongs to root.
Images of 0.1.0 do not read the file with the cluster state, so it is a variable too.
*/}}

{{- define "zlayer.product.sqlite" -}}
command: [zlayer-sqlite, serve]
env:
  ZLAYER_SQLITE_ID: $(NAME)
  ZLAYER_SQLITE_DIRECTORY: /data/node
  ZLAYER_SQLITE_ADDRESS: $(NAME).{{ include "zlayer.domain" . }}:9000
  ZLAYER_SQLITE_PEERS: {{ include "zlayer.peers" . }}
  ZLAYER_SQLITE_VOTERS: {{ .Values.peers }}
  ZLAYER_SQLITE_CLUSTER_STATE: $(CLUSTER_STATE)
  ZLAYER_SQLITE_CLUSTER_STATE_FILE: /etc/zlayer/cluster/CLUSTER_STATE
  # With a host name, a server listens on all interfaces, for IPv4 and IPv6.
  ZLAYER_SQLITE_SQL_ADDRESS: $(NAME):8080
  ZLAYER_SQLITE_OPERATIONS_ADDRESS: $(NAME):9090
  ZLAYER_SQLITE_PEER_TOKEN_FILE: /etc/zlayer/tokens/peer
  ZLAYER_SQLITE_ADMIN_TOKEN_FILE: /etc/zlayer/tokens/operator
  ZLAYER_SQLITE_WRITE_TOKEN_FILE: /etc/zlayer/tokens/application
  ZLAYER_SQLITE_MONITOR_TOKEN_FILE: /etc/zlayer/tokens/prometheus
  {{- if .Values.migrationToken }}
  ZLAYER_SQLITE_MIGRATION_TOKEN_FILE: /etc/zlayer/tokens/migration
  {{- end }}
  {{- if .Values.tlsSecret }}
  ZLAYER_SQLITE_TLS_CA_FILE: /etc/zlayer/tls/ca.crt
  ZLAYER_SQLITE_TLS_CERT_FILE: /etc/zlayer/tls/tls.crt
  ZLAYER_SQLITE_TLS_KEY_FILE: /etc/zlayer/tls/tls.key
  {{- end }}
  {{- with .Values.backup.url }}
  ZLAYER_SQLITE_BACKUP: {{ quote . }}
  {{- end }}
  {{- with .Values.backup.endpoint }}
  ZLAYER_SQLITE_BACKUP_ENDPOINT: {{ quote . }}
  {{- end }}
{{- end }}

{{- define "zlayer.product.etcd" -}}
command: [zlayer-etcd]
env:
  ETCD_NAME: $(NAME)
  ETCD_DATA_DIR: /data/node
  ETCD_INITIAL_CLUSTER: $(MEMBERS)
  ETCD_INITIAL_CLUSTER_STATE: $(CLUSTER_STATE)
  ETCD_INITIAL_CLUSTER_STATE_FILE: /etc/zlayer/cluster/CLUSTER_STATE
  ETCD_INITIAL_CLUSTER_TOKEN: {{ include "zlayer.fullname" . | quote }}
  ETCD_LISTEN_CLIENT_URLS: {{ include "zlayer.scheme" . }}://0.0.0.0:2379
  ETCD_ADVERTISE_CLIENT_URLS: {{ include "zlayer.scheme" . }}://$(NAME).{{ include "zlayer.domain" . }}:2379
  ETCD_LISTEN_METRICS_URLS: http://0.0.0.0:9090
  {{- if .Values.tlsSecret }}
  ETCD_PEER_TRUSTED_CA_FILE: /etc/zlayer/tls/ca.crt
  ETCD_PEER_CERT_FILE: /etc/zlayer/tls/tls.crt
  ETCD_PEER_KEY_FILE: /etc/zlayer/tls/tls.key
  ETCD_TRUSTED_CA_FILE: /etc/zlayer/client-tls/ca.crt
  ETCD_CERT_FILE: /etc/zlayer/client-tls/tls.crt
  ETCD_KEY_FILE: /etc/zlayer/client-tls/tls.key
  {{- else }}
  ETCD_ALLOW_UNAUTHENTICATED: true
  {{- end }}
{{- end }}

{{/* examples/starter/environment.ts reads these. */}}
{{- define "zlayer.product.application" -}}
env:
  DATA: /data/node
  ADDRESS: $(NAME).{{ include "zlayer.domain" . }}:9000
  PEERS: {{ include "zlayer.peers" . }}
  CLUSTER_STATE_FILE: /etc/zlayer/cluster/CLUSTER_STATE
  OPERATIONS: $(NAME):9090
  PORT: 8080
  TOKENS: /etc/zlayer/tokens
  {{- if .Values.tlsSecret }}
  TLS: /etc/zlayer/tls
  {{- end }}
{{- end }}

{{- define "zlayer.product.groups" -}}
{{ include "zlayer.product.application" . }}
{{- end }}
