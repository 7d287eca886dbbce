{{/*
Takes the root context and the layout. Gives JSON, which is empty unless a restore needs a complete
log archive:

  script        scripts/archive.sh, after the definitions that it needs
  others        the nodes that may vote and may have an old volume, apart from the restored node
  waitSeconds   how long their jobs may take
*/}}
{{- define "holdfast.archiving" -}}
{{- $root := first . -}}
{{- $layout := last . -}}
{{- $restore := $root.Values.restore | default dict -}}
{{- $isNeeded := and $restore (not $restore.acceptDataLoss) -}}
{{- $keys := list -}}
{{- with include "holdfast.backupKeyFile" $root }}{{ $keys = list "--key-file" . }}{{ end -}}
{{- $new := list "--new-cluster" $root.Values.clusterId -}}
{{- $selection := $new -}}
{{- with $restore.cluster }}{{ $selection = concat $selection (list "--cluster" .) }}{{ end -}}
{{- $previous := "" -}}
{{- /* The check must select the same backup as the restore. */ -}}
{{- $selectors := list "--cluster" "--to-time" "--to-index" -}}
{{- range $at, $arg := $restore.args -}}
  {{- $option := ternary (splitList "=" $arg | first) $previous (hasPrefix "--" $arg) -}}
  {{- $previous = ternary $arg "" (has $arg (append $selectors "--key-file")) -}}
  {{- if has $option (list "--copy" "--plan") -}}
    {{- $isNeeded = false -}}
  {{- else if eq $option "--key-file" -}}
    {{- $keys = append $keys $arg -}}
  {{- else if or (has $option (append $selectors "--allow-unencrypted")) (and (eq $at 0) (not $option)) -}}
    {{- $selection = append $selection $arg -}}
  {{- end -}}
{{- end -}}
{{- $archiving := dict -}}
{{- if $isNeeded -}}
  {{- $others := list -}}
  {{- range $layout.nodes -}}
    {{- if and (ne .role "replica") (ne (int .id) (int $restore.node)) -}}
      {{- $isVisible := and (eq .region $layout.region) (include "holdfast.helmRunsHooks" $root) -}}
      {{- if or (not $isVisible) (lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace .claim) -}}
        {{- $others = append $others . -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- $location := list ($restore.place | default $layout.backupPlace) -}}
  {{- $script := list
    (printf `check() { "$0" backup check %s "$@"; }` (include "holdfast.shellWords" (concat $location $keys $selection)))
    (printf `archive() { "$0" backup archive %s "$1"; }` (include "holdfast.shellWords" (concat $location $keys $new)))
    (printf "new_directory=%s" $layout.dataDir)
    ($root.Files.Get "scripts/archive.sh") -}}
  {{- $wait := include "holdfast.seconds" ($restore.wait | default "10m") | int -}}
  {{- $archiving = dict "script" (join "\n" $script) "others" $others "waitSeconds" (ternary 0 $wait (empty $others)) -}}
{{- end -}}
{{- toJson $archiving -}}
{{- end -}}

{{/* The file with the backup key in a pod, if there is one. */}}
{{- define "holdfast.backupKeyFile" -}}
{{- ternary (dig "backup" "key_file" "" .Values.config) "/etc/holdfast/backup.key" (empty .Values.backup.keySecret) -}}
{{- end -}}

{{/* Takes a list. Gives its items as quoted words of a shell. */}}
{{- define "holdfast.shellWords" -}}
{{- $words := list -}}
{{- range . }}{{ $words = append $words (replace "'" `'\''` . | squote) }}{{ end -}}
{{- join " " $words -}}
{{- end -}}
