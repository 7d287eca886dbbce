clusterId: 5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11
image: { repository: localhost/holdfast, pullPolicy: Never }
regions:
  eu:
    groups:
      a: { role: voter, zone: a, firstId: 10 }
      b: { role: voter, zone: b, firstId: 20 }
      c: { role: voter, zone: c, firstId: 30 }
tls: { secret: nodes }
rootKey: { secret: keys }
config:
  limits: { memory_budget_mib: 512, worker_threads: 2 }
  disk: { reserve_mib: 16, ballast_mib: 0 }
resources:
  requests: { cpu: 400m, memory: 256Mi }
storage: { className: local }
# Five voters share three machines.
placement: { onePerMachine: false }
