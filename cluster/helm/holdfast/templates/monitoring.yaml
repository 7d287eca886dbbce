{{- if .Values.monitoring.enabled }}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $labels := merge (include "holdfast.labels" . | fromYaml) .Values.monitoring.labels }}
{{- /* cluster/alerts.yml links to this file, and not the reverse, because Flux drops links. */}}
{{- $alerts := .Files.Get "alerts.yml" | fromYaml }}
{{- /* If the leader may be in another region, this region's Prometheus cannot tell that there is none. */}}
{{- $elsewhere := false }}
{{- range $layout.nodes }}
  {{- if and (ne .role "replica") (ne .region $layout.region) }}{{ $elsewhere = true }}{{ end }}
{{- end }}
{{- /* Each selector gets this release's label, or another cluster's leader would silence its alerts. */}}
{{- $installation := printf "%s/%s" .Release.Namespace .Release.Name }}
{{- $selected := printf "${1}{installation=%q,${2}}" $installation }}
{{- range $group := $alerts.groups }}
  {{- range $group.rules }}
    {{- $_ := set . "expr" (regexReplaceAll `\b(holdfast_\w+|up)\b(?:\{([^}]*)\})?` .expr $selected | replace ",}" "}") }}
    {{- $_ := set .labels "installation" $installation }}
    {{- if and $elsewhere (eq .alert "HoldfastNoLeader") }}{{ $_ := set $group "rules" (without $group.rules .) }}{{ end }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      # The rules expect this job, and name the instance in their messages.
      relabelings:
        - { action: replace, targetLabel: job, replacement: holdfast }
        - { action: replace, targetLabel: installation, replacement: {{ quote $installation }} }
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}
