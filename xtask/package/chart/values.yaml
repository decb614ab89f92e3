# How many nodes make the cluster. With three, any one may fail. A lower number is refused until the highest ones
# are drained and removed; the refusal has the commands.
nodes: 3

# Kubernetes itself refuses fewer nodes, also by `helm rollback` and `kubectl scale`. To install that takes rights for
# the whole cluster: to ValidatingAdmissionPolicies and their bindings. Without it only `helm upgrade` refuses.
admissionPolicy: true

image:
  # Where you have pushed the image to.
  repository: shardloom
  # By default the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The secret that nodes of one cluster share. It is drawn at the first installation, and kept when the chart is
# uninstalled: without it, no node joins. Tools that render the chart by themselves would draw another each time: give
# them the name of a Secret whose key `secret` has 32 characters or more.
secret:
  existing: ""

# A Secret of type kubernetes.io/tls for clients. Without one they use plain HTTP, and tokens travel in the clear.
tls:
  secret: ""

volume:
  # Of each node. An upgrade to a larger one is refused with the commands that let the disks grow first.
  size: 20Gi
  # By default that of the cluster. It cannot change.
  class: ""

# Half of the memory is for the instances of components. Without a limit, that is half of the machine's.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

# Only nodes reach each other's ports (UDP 7081 and 7082). It needs a network that knows NetworkPolicy.
networkPolicy: true

# The domain of the cluster's own names.
domain: cluster.local

# Variables for each node, such as SHARDLOOM_LOG, or any setting by SHARDLOOM_SET.
env: {}

nodeSelector: {}
tolerations: []
podAnnotations: {}
