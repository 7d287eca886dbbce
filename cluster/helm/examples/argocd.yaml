# The chart under Argo CD 3.2 or later. The namespace, the Secret holdfast-keys and the Issuer must
# exist. Commit values.yaml from this directory to your own repository. After the first sync, add
# `init: false` to it.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  # With label tracking, this must be the name of the release.
  name: holdfast
  namespace: argocd
spec:
  project: default
  destination: { server: https://kubernetes.default.svc, namespace: accounts }
  sources:
    - repoURL: https://git.example/holdfast.git
      targetRevision: v0.8.0
      path: cluster/helm/holdfast
      helm:
        valueFiles: [$settings/values.yaml]
    - repoURL: https://git.example/settings.git
      targetRevision: main
      ref: settings
  syncPolicy:
    automated: { prune: true, selfHeal: true }
    # With `refresh`, a retry takes the newest commit, so a revert need not wait for all retries.
    # Keep the limit even, because every second retry can fail with the previous attempt's results.
    retry: { limit: 2, refresh: true }
