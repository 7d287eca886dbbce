{{- /* What only the program can check. If one of these hooks fails, Helm changes nothing. */ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $changes := include "holdfast.changes" (list . $layout) | fromJson }}
{{- $members := list "cluster" "check" "--id" .Values.clusterId }}
{{- range $layout.nodes }}{{ $members = append $members .host }}{{ end }}
{{- /* A rollback renders nothing. It runs the stored hooks of the revision that it goes back to. */}}
{{- $jobs := dict "members" (dict "args" $members "hook" (ternary "pre-upgrade,pre-rollback" "pre-rollback" $changes.removesPods)) }}
{{- /* The rollout's first run removes these members. Only a rollback's clusterId is left to check. */}}
{{- if $layout.rollsOut }}{{ $_ := set $jobs "members" (dict "args" $members "hook" "pre-rollback" "weight" "3") }}{{ end }}
{{- $service := printf "%s-nodes.%s.svc" .Release.Name .Release.Namespace }}
{{- if not (or (include "holdfast.helmRunsHooks" .) $layout.fill) }}
{{- /* Argo CD renders without `lookup`, so a job compares the values with the installed settings. */}}
{{- $env := list }}
{{- range $group, $_ := dig $layout.region "groups" dict .Values.regions }}
{{- $source := dict "name" (printf "%s-%s" $.Release.Name $group) "key" "node.toml" "optional" true }}
{{- $env = append $env (dict "name" (printf "SETTINGS_%d" (len $env)) "valueFrom" (dict "configMapKeyRef" $source)) }}
{{- end }}
{{- $script := print (.Files.Get "scripts/refuse-another-cluster.sh") (.Files.Get "scripts/refuse-running-nodes.sh") }}
{{- $job := dict "script" $script "args" (list $service (lower .Values.clusterId) $layout.dataDir) "env" $env }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-same-cluster
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    argocd.argoproj.io/hook: PreSync
spec: {{- include "holdfast.standaloneJob" (list . $layout $job) | nindent 2 }}
{{- end }}
{{- if $layout.stopped }}
{{- /* The job below checks a rollback instead. It needs the opposite: that no node answers. */}}
{{- $jobs = ternary (dict "members" (dict "args" $members "hook" "pre-upgrade")) dict $changes.removesPods }}
{{- $job := dict "script" (.Files.Get "scripts/refuse-running-nodes.sh") "args" (list $service) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-stopped
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    {{- if $layout.fill }}
    # Argo CD renders without `lookup`, and a rollback is an ordinary sync there.
    argocd.argoproj.io/hook: PreSync
    {{- end }}
spec: {{- include "holdfast.standaloneJob" (list . $layout $job) | nindent 2 }}
{{- end }}
{{- if .Release.IsUpgrade }}
{{- $node := first $layout.local }}
{{- /* No group has a dot in its name. */}}
{{- $configMap := printf "%s.settings" .Release.Name }}
{{- $args := list "serve" "--check-config" "--config" "/etc/holdfast/node.toml" }}
{{- $_ := set $jobs "settings" (dict "args" $args "hook" "pre-upgrade" "node" $node "configMap" $configMap) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $configMap }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  node.toml: | {{- include "holdfast.config" (list . $layout $node) | trim | nindent 4 }}
{{- end }}
{{- range $name, $job := $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $.Release.Name }}-{{ $name }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $job.hook }}
    {{- with $job.weight }}
    helm.sh/hook-weight: {{ quote . }}
    {{- end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec: {{- include "holdfast.job" (list $ $layout $job) | nindent 2 }}
{{- end }}
