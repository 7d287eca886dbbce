{{- /* Spares share the budget of the voters, because they may have become voters. */ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $counts := dict }}
{{- range $layout.local }}
  {{- $component := ternary "replica" "quorum" (eq .role "replica") }}
  {{- $_ := set $counts $component (add1 (get $counts $component | default 0)) }}
{{- end }}
{{- range keys $counts | sortAlpha }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
spec:
  # maxUnavailable would overlook a group without any pod, as while its volume is replaced.
  minAvailable: {{ sub (get $counts .) 1 }}
  selector:
    matchLabels: {{- include "holdfast.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ . }}
{{- end }}
