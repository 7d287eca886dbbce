# Settings for each of three etcd nodes. The benchmark adds the lines that differ
# between nodes: name, data directory, addresses and members. All other settings have etcd's
# defaults. Most settings below are defaults too, and are here because they matter for the
# comparison. Every write is synced by a majority before it is acknowledged. No setting here weakens
# that.

# Defaults. A follower starts an election after 1000 to 2000 ms without a heartbeat. Holdfast's
# followers wait at least 1000 ms too.
heartbeat-interval: 100
election-timeout: 1000

# With the default of 2 GiB, etcd refuses writes before it holds a million accounts of 1 KiB. 8 GiB
# is the highest value that etcd's documentation suggests.
quota-backend-bytes: 8589934592

# As Kubernetes runs it: revisions older than five minutes are compacted. By default, etcd keeps all
# revisions, which makes it slower and larger.
auto-compaction-mode: periodic
auto-compaction-retention: "5m"

log-level: warn
