# Three voters in three zones, with backups. Install it with:
#
#   helm install holdfast cluster/helm/holdfast --values values.yaml --timeout 30m
clusterId: 5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11 # your own, from uuidgen
image: { repository: registry.example/holdfast }
regions:
  eu:
    groups:
      a: { role: voter, zone: eu-west-1a, firstId: 10 }
      b: { role: voter, zone: eu-west-1b, firstId: 20 }
      c: { role: voter, zone: eu-west-1c, firstId: 30 }
leaderZones: [eu-west-1a, eu-west-1b]
rollout: { enabled: true }
tls:
  issuerRef: { kind: Issuer, name: holdfast-ca }
rootKey: { secret: holdfast-keys }
backup: { bucket: s3://BUCKET/PREFIX, keySecret: holdfast-keys }
config:
  backup: { keep_days: 14 }
