# Three voters in one region, with the optional parts of the chart.
clusterId: 5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11
image: { repository: registry.example/holdfast, pullSecrets: [registry] }
regions:
  eu:
    groups:
      a: { role: voter, zone: eu-a, firstId: 10 }
      b: { role: voter, zone: eu-b, firstId: 20 }
      c: { role: voter, zone: eu-c, firstId: 30 }
leaderZones: [eu-b, eu-a]
tls:
  issuerRef: { kind: Issuer, name: holdfast-ca }
rootKey: { secret: keys }
backup: { bucket: s3://backups/holdfast, keySecret: keys, environmentSecret: bucket, verify: { schedule: "0 3 * * 0" } }
config:
  limits: { memory_budget_mib: 512, worker_threads: 2 }
  disk: { reserve_mib: 16, ballast_mib: 0 }
  history: { log_entries: 2000000 }
placement:
  tolerations: [{ key: dedicated, operator: Exists }]
networkPolicy:
  metrics:
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } }
monitoring: { enabled: true, labels: { release: prometheus } }
podLabels: { team: identity }
extraEnv: [{ name: TZ, value: UTC }]
extraVolumes: [{ name: agent, emptyDir: {} }]
extraVolumeMounts: [{ name: agent, mountPath: /run/agent }]
sidecars:
  - name: agent
    image: registry.example/agent
    securityContext: &restricted { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
initContainers: [{ name: prepare, image: registry.example/agent, securityContext: *restricted }]
