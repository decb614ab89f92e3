# Number of nodes. A three-node cluster tolerates one failure. To scale down, first drain and remove the
# highest-numbered nodes. Otherwise the upgrade fails and prints the commands to run.
nodes: 3

# Install an admission policy that also blocks an unsafe scale-down by `helm rollback` or `kubectl scale`.
# Requires cluster-wide permissions for ValidatingAdmissionPolicies and their bindings. If false, only
# `helm upgrade` is checked.
admissionPolicy: true

image:
  # The repository that you pushed the image to.
  repository: shardloom
  # Defaults to the chart's version.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The shared secret that nodes need to join the cluster. It is generated on first install and retained on
# uninstall. Tools that render the chart themselves would generate a new one each time. With such a tool, set
# `existing` to the name of a Secret whose `secret` key has at least 32 characters.
secret:
  existing: ""

# Name of a kubernetes.io/tls Secret for client connections. If empty, clients use plain HTTP and tokens are
# sent unencrypted.
tls:
  secret: ""

volume:
  # Volume size per node. If you increase it, the upgrade fails and prints the commands to expand the volumes
  # first.
  size: 20Gi
  # Storage class. Defaults to the cluster's default class, and cannot be changed later.
  class: ""

# Component instances can use half of the memory limit, or half of the machine's memory if there is no limit.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

# Allow only Shardloom nodes to reach the peer and gossip ports (UDP 7081 and 7082). Requires a network plugin
# that supports NetworkPolicy.
networkPolicy: true

# The DNS domain of the Kubernetes cluster.
domain: cluster.local

# Environment variables for each node, such as SHARDLOOM_LOG. Use SHARDLOOM_SET to override any setting.
env: {}

# Shardloom labels for groups of nodes, which pools select. A node's ordinal is the number in its pod's name. If
# groups set the same label for a node, the last one applies. A change restarts all pods. For example:
#   - ordinals: [3, 4, 5]
#     labels: {tenant: acme}
nodeLabels: []

# Scheduled backups to an S3 bucket.
backup:
  # s3://BUCKET/PREFIX. If empty, no backups are scheduled.
  url: ""
  # Name of a Secret with SHARDLOOM_ADMIN_TOKEN, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  schedule: "0 3 * * *"
  # After each backup, delete those that are neither among the newest `keep` nor younger than `keepFor`, such
  # as 30d. With 0 and "", no backup is deleted.
  keep: 14
  keepFor: ""
  # Environment variables, such as AWS_REGION, AWS_ENDPOINT_URL or SHARDLOOM_CLOUD_CREDENTIALS.
  env: {}
  # A service account with a cloud role. It is used if SHARDLOOM_CLOUD_CREDENTIALS is true and no keys are set.
  serviceAccount: ""
  # The cluster's URL. Defaults to its service. Set it if the TLS certificate has another name.
  server: ""
  # The key in `tls.secret` that holds the certificate of a private CA, such as ca.crt.
  caKey: ""
  resources:
    requests:
      cpu: 500m
      memory: 512Mi

nodeSelector: {}
tolerations: []
podAnnotations: {}
