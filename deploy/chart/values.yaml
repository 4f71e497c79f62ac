# docs/operations/kubernetes.md explains how to install and operate the chart.

# For `condition` in a parent chart. If false, nothing is rendered.
enabled: true
# The label app.kubernetes.io/name. Default: zlayer, or the alias of the dependency. An upgrade cannot change it.
nameOverride: ""
# The name of the objects. Default: that of the release; in a parent chart, RELEASE-NAME. An upgrade cannot change it.
fullnameOverride: ""

# Required. `sqlite` or `etcd` with the image of deploy/Dockerfile; `application` or `groups` with your own.
product: ""
# Required, such as registry.example.com/zlayer:v1.
image: ""
imagePullSecrets: []
# Replaces the command of the product or the image.
command: []

replicas: 3
# How many pods, counted from the first, form the cluster and hold its votes. With etcd, all pods do.
peers: 3
# With `existing`, empty pods never create a cluster. `auto` is `new` until the first pod is ready, and then `existing`.
# It needs Helm with access to the cluster.
clusterState: auto
# Starts the pods without the server, so that restore and recovery commands can use their volumes.
maintenance: false
# The chart refuses an upgrade that would stop a pod while another is down, except in the revision with this number.
allowDowntimeInRevision: 0

# Kubernetes does not let an upgrade change these two. The guide explains how to enlarge the volumes.
storage:
  size: 10Gi
  # Empty: the default class. It must be block storage or a local disk, not NFS.
  className: ""

# There is no CPU limit, because a throttled node misses heartbeats.
resources:
  requests: { cpu: 250m, memory: 512Mi }

# A Secret with the keys peer, operator, application and prometheus. Empty: the chart generates one. Not for etcd.
tokensSecret: ""
# If true, sqlite accepts a further token for migrations, from the key migration of that Secret.
migrationToken: false
# A Secret with the keys ca.crt, tls.crt and tls.key, as cert-manager writes it. Empty: no TLS.
tlsSecret: ""

etcd:
  # Like tlsSecret, for the client port. Required with tlsSecret, and best from another authority.
  clientTlsSecret: ""
  # Required without TLS. Everybody who can reach the pods can then read and write all keys.
  allowUnauthenticated: false

# The continuous backup of sqlite. Supply the AWS_* variables through envFrom or the service account.
backup:
  # s3://BUCKET/PREFIX. Empty: no backup.
  url: ""
  # The URL of a store other than Amazon's.
  endpoint: ""

# The Service for clients.
service:
  type: ClusterIP
  # 0: 2379 for etcd, and otherwise 8080.
  port: 0
  # 0: Kubernetes chooses it.
  nodePort: 0
  # Empty: http or https for sqlite, and otherwise tcp.
  appProtocol: ""
  loadBalancerSourceRanges: []
  labels: {}
  annotations: {}

# Needs the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}

# If true, a pod stays pending rather than share a machine with another.
requireSpread: false
# Its podAntiAffinity replaces the preference for different machines.
affinity: {}
# Replaces the preference for different zones. A constraint without a labelSelector gets that of the pods.
topologySpreadConstraints: []
# Must cover the requests in flight, the handover and a snapshot of the state. sqlite needs 40, plus the snapshot.
terminationGracePeriodSeconds: 90

# These are copied into the pod or its container.
podSecurityContext: { runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000 }
podLabels: {}
podAnnotations: {}
priorityClassName: ""
serviceAccountName: ""
nodeSelector: {}
tolerations: []
env: []
envFrom: []
volumes: []
volumeMounts: []
