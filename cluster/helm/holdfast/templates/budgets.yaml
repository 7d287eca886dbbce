{{- /* Spares share the budget of the voters, because they may have become voters. */ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $components := list }}
{{- range dig $layout.region "groups" dict .Values.regions }}
  {{- $components = append $components (ternary "replica" "quorum" (eq .role "replica")) }}
{{- end }}
{{- range uniq $components }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "holdfast.selector" $ | nindent 6 }}
      app.kubernetes.io/component: {{ . }}
{{- end }}
