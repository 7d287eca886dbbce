# docs/kubernetes.md has an example. Secrets and claims are named here, but you create them.

# Required: the cluster's UUID, from `uuidgen`. Only a restore, a recovery or a load changes it.
clusterId: ""
# The directory on each volume that has the data. It changes together with clusterId.
dataDirectory: data
# Whether an installation bootstraps the cluster. With `helm template` or Argo CD, every run counts
# as an installation, so set this to false after the first one.
init: true
# Whether each sync of Argo CD runs a job that annotates the data claims, so that Argo CD never
# deletes them. The job needs a Role. Turn it off only if Argo CD tracks resources by annotation.
protectClaims: true

# A job that replaces outdated pods one at a time, and removes the members whose pods an upgrade or
# a rollback takes away. Helm waits for it, so give Helm a --timeout for all pods together.
rollout:
  enabled: false
  # How long the job waits for each step, such as the return of a pod. Kubernetes ends the job
  # after (wait + 5m) * (pods of this release + 2), even if Helm has left it running.
  wait: 10m

# Stops all nodes, and keeps their volumes. `restore`, `recover` and `load` keep them stopped, too.
# It is also the full stop that a cluster older than the previous release needs for its upgrade.
stopped: false
# A job that runs `holdfast backup restore` on the volume of one node.
restore: {}
#  node: 10
#  # The ID of the cluster that made the backups. Default: the newest generation.
#  cluster: 5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11
#  # The backup location. Default: the one in `backup`.
#  place: s3://BUCKET/PREFIX
#  args: [--replace, --to-time, "2026-01-31T14:32:10Z"]
#  # How long to wait for the jobs that complete the log archive from the old volumes.
#  wait: 10m
#  # Restore without those jobs, even if the archive lacks the last acknowledged writes.
#  acceptDataLoss: false
# A job that runs `holdfast recover` on the volume of a node that is left.
recover: {}
#  node: 20
#  # The old dataDirectory. Default: data.
#  directory: data
#  # All other members. Without this, the job only reports what the node has.
#  lost: [10, 30]
#  args: [--replace]
# A job that runs `holdfast load` or `holdfast move load` on the volume of one node.
load: {}
#  node: 10
#  # The source of a volume that only this job gets, at /mnt/input.
#  input: { persistentVolumeClaim: { claimName: accounts } }
#  # Set one of the two. A file with accounts, or the settings of a move:
#  file: /mnt/input/accounts.jsonl
#  move: /mnt/input/move.toml
#  # Variables that only this job gets.
#  env: [{ name: PGPASSWORD, valueFrom: { secretKeyRef: { name: shop, key: password } } }]
#  args: [--rules, /mnt/input/rules.json]

image:
  # Required: where you have pushed the image of cluster/Containerfile.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  # Such as sha256:…. It decides which image runs, whatever the tag is.
  digest: ""
  pullPolicy: ""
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
  # The CA certificates that nodes trust instead of that ca.crt: { configMap: NAME } or { secret: NAME }.
  # Add `key` if it is not ca.crt.
  ca: {}
  # CA certificates that are trusted for clients, and never for nodes. This has the same form.
  clientCa: {}

# With an issuer of tokens, each call needs a certificate or a token. To decide that yourself, set
# both config.tls.require_identity and config.tls.require_client_cert.
tokens:
  # The service accounts of this Kubernetes cluster, as token:k8s:system:serviceaccount:NAMESPACE:NAME.
  kubernetes:
    enabled: false
    # As in `kubectl get --raw /.well-known/openid-configuration`.
    issuer: https://kubernetes.default.svc.cluster.local
    audience: holdfast
  # Each is a table of the setting tls.issuers. Its files can come from extraSecrets.
  issuers: []
  #  - { name: staff, issuer: "https://login.example/realms/staff", audience: holdfast }

rootKey:
  # A Secret with root.key, from `holdfast key create`. Other sources go into `config.root_key`.
  secret: ""

backup:
  # Set at most one of the two. A bucket, as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX:
  bucket: ""
  # Or a PersistentVolumeClaim that all pods can write to (ReadWriteMany):
  claim: ""
  # A Secret with backup.key, which encrypts the backups.
  keySecret: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID and AWS_REGION.
  environmentSecret: ""
  # A CronJob that runs `holdfast backup verify`, with the resources and the storage of a voter.
  verify:
    # Such as "0 3 * * 0". Default: never.
    schedule: ""
    args: []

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
  # For nodes and jobs. onePerMachine adds to it.
  affinity: {}
  tolerations: []
  priorityClassName: ""

# The image's user has no fixed number, and needs none. Set these to null where the platform chooses.
podSecurityContext:
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
# For all objects but pods and claims. They replace no label of the chart.
commonLabels: {}
# These apply to the pods of nodes and of jobs.
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
initContainers: []
# Further containers beside each node. Jobs do not get them, because they would never end. If jobs
# need one, too, make it an init container with `restartPolicy: Always`.
sidecars: []
jobs:
  # Of the jobs that bootstrap the cluster and that check or roll out an upgrade.
  resources:
    requests: { cpu: 100m, memory: 128Mi }
    limits: { memory: 512Mi }
  # These override podAnnotations, for example to keep an injected sidecar away.
  podAnnotations: {}
# Of the Service for clients.
serviceAnnotations: {}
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
