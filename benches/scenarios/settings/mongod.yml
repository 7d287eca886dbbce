# Settings for each of three MongoDB nodes. The benchmark adds the data directory, the address and
# the scenario's cache size. All other settings have MongoDB's defaults. The driver asks for
# `w: majority`, so a majority syncs each write to its journal before it is acknowledged.

replication:
  replSetName: bench
  # The default depends on the free space of the disk. This is the size of Holdfast's change log.
  oplogSizeMB: 512

net:
  unixDomainSocket:
    enabled: false

systemLog:
  quiet: true

# Each operation that takes longer than 100 ms would be logged, which on shared cores are many.
operationProfiling:
  slowOpThresholdMs: 10000

# The collection of diagnostic data would take CPU time from the other stores while this one waits.
setParameter:
  diagnosticDataCollectionEnabled: false
