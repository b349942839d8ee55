# Number of nodes with which the cluster is created; an odd number. To add nodes later, increase it,
# which restarts no pod. To remove nodes, see docs/operations.md.
replicaCount: 3

# Without a tag, the image has that of the release to which this chart belongs. The chart may write keys
# that an earlier release does not know.
image: {repository: shoal, tag: "", pullPolicy: IfNotPresent}

# The secrets for a private registry, as in [{name: registry}].
imagePullSecrets: []

# Additional keys of the configuration file. They override those of the chart. A change restarts the
# nodes one after another. With Redis, the chart sets cluster.name to NAMESPACE/RELEASE, so that no
# other release can use the same data. To move a release, set its earlier name here.
#
# Unless these keys or tls.clientCA say who may connect, the nodes admit only built-in users. To admit
# everybody, write {mqtt: {sources: [anonymous]}}.
#
# The file is stored in the Secret RELEASE-config. To keep a password out of these values too, write
# ${NAME} here, and set that variable with extraEnv.
config: {}

# Files that config names, by their names. They are stored in the Secret RELEASE-files, and mounted in
# /etc/shoal-files. A change restarts the nodes one after another. To read a local file:
#   --set-file 'files.users\.yml=users.yml'
files: {}

# Further variables, volumes and containers of each pod, written as in a Pod of Kubernetes. Use them for
# Secrets that exist already. Mount them outside /etc/shoal, which has the configuration file.
extraEnv: []          # [{name: DB_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: password}}}]
extraEnvFrom: []      # [{secretRef: {name: passwords}}]
extraVolumes: []      # [{name: nodes, secret: {secretName: node-certificate}}]
extraVolumeMounts: [] # [{name: nodes, mountPath: /etc/shoal-nodes, readOnly: true}]
initContainers: []
extraContainers: []

# The token that may read the dashboard, the HTTP API and the metrics: either a value, or an existing
# secret with the token under the given key. Required. For changes: kubectl exec POD -- /shoalctl
# A new value, here or in clusterSecret, restarts the nodes one after another.
token: {value: "", existingSecret: "", key: token}

# The secret that encrypts and authenticates the traffic between the nodes, from "openssl rand -hex 32":
# either a value, or an existing secret with it under the given key. Required, unless config has
# cluster.tls. To replace it, or to give a running cluster its first one,
# see "Secure a cluster" in docs/cluster.md.
clusterSecret: {value: "", existingSecret: "", key: cluster-secret}

# An existing secret of type kubernetes.io/tls for the listeners. A renewed certificate is loaded
# automatically. With clientCA, clients need a certificate that ca.crt in the secret has signed. By
# default the listeners use plain text.
tls: {existingSecret: "", clientCA: false}

# With any type but ClusterIP, the port info (dashboard, HTTP API, metrics) is not exposed. It is then
# on the internal service RELEASE-info.
service:
  type: ClusterIP
  annotations: {}
  mqtt: 1883
  ws: 1882
  info: 8080
  # The ports of config.listeners, as in [{name: mqtts, port: 8883}]. QUIC needs "protocol: UDP".
  extraPorts: []
  # The networks from which a LoadBalancer accepts connections. By default it accepts all.
  loadBalancerSourceRanges: []
  # With Local, the nodes see the addresses of the clients, which limits and bans by address need.
  externalTrafficPolicy: ""

persistence: {enabled: true, size: 5Gi, storageClass: ""}

# "Memory" in docs/capacity.md says how much to plan.
resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 1Gi}}

# The affinity of the pods. By default they prefer different machines.
affinity: {}

# Where the pods run, written as in a Pod of Kubernetes.
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""

podAnnotations: {}
podLabels: {}

# An existing service account. Shoal itself does not call the API of Kubernetes.
serviceAccountName: ""

# Each of these replaces the chart's own context as a whole. By default a node runs as the user 65532,
# without capabilities, on a read-only root.
podSecurityContext: {}
securityContext: {}

podDisruptionBudget: {maxUnavailable: 1}

# For the Prometheus operator.
serviceMonitor: {enabled: false, interval: 30s, labels: {}}
