{{- /*
Founds the cluster, at the installation only. This is no post-install hook: Argo CD would run that
once the pods are ready, and Helm would wait for the pods of all other regions.

A rollback renders nothing, and creates the job of revision 1 again. So the job itself looks for
signs of a later revision. Helm stores the record of revision 2 before it changes anything. It
prunes old records, so upgrades also leave a ConfigMap that no rollback deletes.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- /* No group has a dot in its name. */}}
{{- $upgraded := printf "%s.upgraded" .Release.Name }}
{{- if or .Release.IsUpgrade (lookup "v1" "ConfigMap" .Release.Namespace $upgraded) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $upgraded }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  annotations:
{{- if .Release.IsUpgrade }}
    helm.sh/resource-policy: keep
data:
  release: This keeps a rollback from founding an empty cluster. Do not delete it.
{{- else }}
    # An uninstalled release has left it. This hook deletes it.
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- end }}
{{- $founders := list }}
{{- range $layout.local }}
  {{- if eq .role "voter" }}{{ $founders = append $founders (printf "%s:7200" .host) }}{{ end }}
{{- end }}
{{- if and .Release.IsInstall .Values.init $founders (not $layout.stopped) }}
{{- with (include "holdfast.changes" (list . $layout) | fromJson).strayClaims }}
  {{- fail (printf "an earlier installation has left claims that no group uses (%s), so this one might found a second cluster: use its groups, or set init=false" (join ", " .)) }}
{{- end }}
{{- $args := list "cluster" "init" "--wait" "1h" "--admin-endpoints" (join "," $founders) }}
{{- $record := printf "sh.helm.release.v1.%s.v2" .Release.Name }}
{{- $signs := list }}
{{- range $at, $sign := list (list "secret" $record) (list "configMap" $record) (list "configMap" $upgraded) }}
  {{- $items := list (dict "key" "release" "path" (printf "later-revision-%d" $at)) }}
  {{- $signs = append $signs (dict (first $sign) (dict "name" (last $sign) "optional" true "items" $items)) }}
{{- end }}
{{- $script := `for sign in /etc/holdfast/later-revision-*; do
  if [ -e "$sign" ]; then
    echo "This is not the first installation of the release, so nothing is founded."
    echo "If the nodes have lost their data, restore it. For an empty cluster, run: holdfast cluster init"
    exit 0
  fi
done
exec "$0" "$@"` }}
{{- $job := dict "command" (list "/bin/sh" "-c" $script "holdfast") "args" $args "retries" 3 "sources" $signs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-init
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec: {{- include "holdfast.job" (list . $layout $job) | nindent 2 }}
{{- end }}
