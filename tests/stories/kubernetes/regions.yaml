# Adds a spare to values.yaml, and a second region with a read replica.
regions:
  eu:
    domain: holdfast-nodes.accounts.svc.eu.example
    networks: [10.1.0.0/16]
    groups:
      spare: { role: spare, zone: eu-c, firstId: 40 }
  us:
    domain: holdfast-nodes.accounts.svc.us.example
    networks: [10.2.0.0/16]
    groups:
      a: { role: replica, zone: us-a, firstId: 110, storage: { className: fast } }
region: eu
