{{- /*
Before a restore, a job on each old volume archives the log entries that only this volume has. A pod
cannot mount the volumes of several zones, so the restore job covers only its own. It waits until
the backup location shows a complete archive, and half of the voters' volumes have confirmed that.
A complete archive is left as it is, so that the old cluster can still be started again.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $archiving := include "holdfast.archiving" (list . $layout) | fromJson }}
{{- range $node := $archiving.others }}
{{- if eq $node.region $layout.region }}
{{- $spec := include "holdfast.job" (list $ $layout (dict
  "script" (printf "%s\narchive_volume || is_complete --confirmed" $archiving.script)
  "args" list
  "retries" 3
  "group" (dig $layout.region "groups" $node.group dict $.Values.regions)
  "data" (dict "persistentVolumeClaim" (dict "claimName" $node.claim)))) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job is immutable, so other values create another one. */}}
  name: {{ trunc 40 $.Release.Name }}-archive-{{ int $node.id }}-{{ print $spec (toJson $.Values.restore) | sha256sum | trunc 7 }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
    app.kubernetes.io/component: archive
spec:
  # The pod of a lost volume never starts.
  activeDeadlineSeconds: {{ int $archiving.waitSeconds }}
  {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
