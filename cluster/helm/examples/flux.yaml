# The chart under Flux. The namespace, the Secret holdfast-keys and the Issuer must exist.
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: { name: holdfast, namespace: accounts }
spec:
  url: https://git.example/holdfast.git
  ref: { tag: v0.8.0 }
  interval: 10m
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: { name: holdfast, namespace: accounts }
spec:
  chart:
    spec:
      chart: cluster/helm/holdfast
      sourceRef: { kind: GitRepository, name: holdfast }
  interval: 10m
  # Flux waits for the rollout, which replaces all pods one at a time.
  timeout: 30m
  # Flux's other strategy uninstalls or rolls back, even if a node is only slow to catch up.
  install:
    strategy: { name: RetryOnFailure, retryInterval: 5m }
  upgrade:
    strategy: { name: RetryOnFailure, retryInterval: 5m }
    # A restore's job would fail its revision, and Helm never deletes the jobs of a failed revision.
    disableWaitForJobs: true
  values:
    clusterId: 5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11 # your own, from uuidgen
    image: { repository: registry.example/holdfast }
    regions:
      eu:
        groups:
          a: { role: voter, zone: eu-west-1a, firstId: 10 }
          b: { role: voter, zone: eu-west-1b, firstId: 20 }
          c: { role: voter, zone: eu-west-1c, firstId: 30 }
    rollout: { enabled: true }
    tls:
      issuerRef: { kind: Issuer, name: holdfast-ca }
    rootKey: { secret: holdfast-keys }
    backup: { bucket: s3://BUCKET/PREFIX, keySecret: holdfast-keys }
