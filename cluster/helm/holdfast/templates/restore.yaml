{{- /*
Fills the data directory of a new cluster's first node: from a backup, from that node's old data, or
by a load. The job is not retried, because a second run would hide why the first one has failed.
No node runs while these values are set. So they cannot be forgotten, and fill a lost volume again.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $task := $layout.fill }}
{{- range $node := $layout.local }}
{{- if and $task (eq (int $node.id) (int ($task).node)) }}
{{- $group := dig $layout.region "groups" $node.group dict $.Values.regions }}
{{- $args := list "recover" (printf "/var/lib/holdfast/%s" ($task.directory | default "data")) }}
{{- range $task.lost }}{{ $args = concat $args (list "--lost" (int64 . | toString)) }}{{ end }}
{{- if $.Values.restore }}
  {{- $args = list "backup" "restore" ($task.place | default $layout.backupPlace) }}
  {{- with $task.cluster }}{{ $args = concat $args (list "--cluster" .) }}{{ end }}
{{- else if $task.file }}
  {{- $args = list "load" $task.file }}
{{- else if $task.move }}
  {{- $args = list "move" "load" "--settings" $task.move }}
{{- end }}
{{- if not $.Values.recover }}
{{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $node.claim) }}
---
# The node's StatefulSet finds this claim by its name, so it must outlast these values.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $node.claim }}
  labels: {{- include "holdfast.selector" $ | nindent 4 }}
    holdfast/group: {{ quote $node.group }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec: {{- include "holdfast.claim" (list $ $group) | nindent 2 }}
{{- end }}
{{- end }}
{{- $script := "" }}
{{- with include "holdfast.archiving" (list $ $layout) | fromJson }}
  {{- $script = printf "%s\nrequire_complete_archive %d\nexec \"$0\" \"$@\"" .script (int .waitSeconds) }}
{{- end }}
{{- $spec := include "holdfast.job" (list $ $layout (dict
  "script" $script
  "args" (concat $args (list "--config" "/etc/holdfast/node.toml") ($task.args | default list))
  "node" $node
  "group" $group
  "input" $task.input
  "env" $task.env
  "configMap" (printf "%s-%s" $.Release.Name $node.group)
  "data" (dict "persistentVolumeClaim" (dict "claimName" $node.claim)))) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job is immutable, so other values create another one. */}}
  name: {{ $.Release.Name }}-fill-{{ print $spec (include "holdfast.config" (list $ $layout $node)) ($task.wait | default "") | sha256sum | trunc 7 }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
    app.kubernetes.io/component: restore
spec: {{- $spec | nindent 2 }}
{{- end }}
{{- end }}
