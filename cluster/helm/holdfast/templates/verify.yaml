{{- /* Restores the newest state into a volume that lasts as long as the pod. One region does it for all. */ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $voter := first $layout.voters }}
{{- if and (.Values.backup.verify).schedule (eq $voter.region $layout.region) }}
{{- $group := dig $layout.region "groups" $voter.group dict .Values.regions }}
{{- $args := list "backup" "verify" $layout.backupPlace "--cluster" .Values.clusterId "--temp-dir" "/var/lib/holdfast" }}
{{- with include "holdfast.backupKeyFile" . }}
  {{- $args = concat $args (list "--key-file" .) }}
{{- end }}
{{- $claim := include "holdfast.claim" (list . $group) | fromYaml }}
{{- $job := dict
  "args" (concat $args (.Values.backup.verify.args | default list))
  "group" $group
  "data" (dict "ephemeral" (dict "volumeClaimTemplate" (dict "spec" $claim))) }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name | trunc 45 }}-verify
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.verify.schedule }}
  suspend: {{ $layout.stopped }}
  concurrencyPolicy: Forbid
  # A finished pod keeps its volume.
  successfulJobsHistoryLimit: 0
  failedJobsHistoryLimit: 1
  jobTemplate:
    spec: {{- include "holdfast.job" (list . $layout $job) | nindent 6 }}
{{- end }}
