# docs/kubernetes.md has an example. Secrets and claims are named here, but you create them.

# Required: the cluster's UUID, from `uuidgen`. It never changes.
clusterId: ""

image:
  # Required: where you have pushed the image of cluster/Containerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullSecrets: []

# Required: all regions of the cluster. Each has a release in its own Kubernetes cluster.
regions: {}
#  eu:
#    # With several regions: the DNS suffix under which all of them find this region's pods,
#    # and the addresses from which these pods connect.
#    domain: holdfast-nodes.holdfast.svc.eu.example
#    networks: [10.1.0.0/16]
#    groups:
#      # A StatefulSet. The role is voter, spare or replica. The nodes get the ids from firstId on,
#      # and count is 1 by default. A group may also have its own `resources` and `storage`.
#      a: { role: voter, zone: eu-west-1a, firstId: 10, count: 1 }

# The region of this release. Required if there are several.
region: ""

# The zones in which the leader should be, best first.
leaderZones: []
# Whether a pod that has lost its volume returns by itself, under a new id.
rebuildEmpty: true

tls:
  # Set one of the two. An existing Secret with tls.crt, tls.key and ca.crt:
  secret: ""
  # Or an issuer of cert-manager that fills in ca.crt, such as { kind: Issuer, name: holdfast-ca }:
  issuerRef: {}

rootKey:
  # A Secret with root.key, from `holdfast key create`. Other sources go into `config.root_key`.
  secret: ""

backup:
  # Set at most one of the two. A bucket, as s3://BUCKET/PREFIX:
  bucket: ""
  # Or a PersistentVolumeClaim that all pods can write to (ReadWriteMany):
  claim: ""
  # A Secret with backup.key, which encrypts the backups.
  keySecret: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_REGION.
  environmentSecret: ""

# Further settings of all nodes, by section, as in docs/configuration.md.
config:
  log:
    format: json
  tls:
    require_client_cert: true
# Secrets whose keys become files in /etc/holdfast, for settings that name a file.
extraSecrets: []

resources:
  requests: { cpu: "2", memory: 4Gi }
  limits: { memory: 4Gi }
# The volume of each pod. Kubernetes refuses to change this for a group that exists.
storage:
  size: 50Gi
  className: ""

placement:
  # The label of machines that names their zone. If it is empty, as for a trial, pods run anywhere.
  zoneLabel: topology.kubernetes.io/zone
  onePerMachine: true
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

# The image's user has no fixed number, and needs none. Set these to null where the platform chooses.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
podAnnotations: {}
# For example for a role that may use the bucket.
serviceAccountAnnotations: {}

# Who may connect, as peers of a NetworkPolicy. An empty list means no one but the nodes.
networkPolicy:
  enabled: true
  clients:
    - podSelector: {}
  operators: []
  metrics: []

# A PodMonitor and a PrometheusRule, for the Prometheus Operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
