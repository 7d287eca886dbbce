{{- /*
Bootstraps the cluster at the installation, or in an upgrade that retries a failed installation.
This is no post-install hook: Argo CD would run that once the pods are ready, and Helm would wait
for the pods of all other regions.

A rollback renders nothing, and creates the job of an old revision again. So the job itself looks
for signs of a later revision. Helm stores the record of the next revision before it changes
anything, but it prunes old records. ConfigMaps that no rollback deletes therefore mark the history
of the release:

  installing   an installation has begun, with the cluster that it was to bootstrap
  installed    the installation or a retry of it has succeeded
  upgrading    an upgrade or a rollback has begun, even if it has failed in a hook
  upgraded     a revision has been applied that must not bootstrap

An installation that finds claims of its release is not the first one either.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $found := include "holdfast.changes" (list . $layout) | fromJson }}
{{- $isRetry := include "holdfast.retriesInstallation" (list . $layout) }}
{{- $voters := list }}
{{- range $layout.local }}
  {{- if eq .role "voter" }}{{ $voters = append $voters (printf "%s:7200" .host) }}{{ end }}
{{- end }}
{{- $hasJob := and (or .Release.IsInstall $isRetry) .Values.init $voters (not $layout.stopped) }}
{{- /* No group has a dot in its name. */}}
{{- $installing := printf "%s.installing" .Release.Name }}
{{- $upgraded := printf "%s.upgraded" .Release.Name }}
{{- $upgrading := printf "%s.upgrading" .Release.Name }}
{{- /* Flux refuses a name that occurs twice, and a hook below deletes the mark of an old release. */}}
{{- $ownMark := $upgrading }}
{{- with and .Release.IsInstall (lookup "v1" "ConfigMap" .Release.Namespace $upgrading) }}
  {{- $ownMark = printf "%s-%s" $upgrading (trunc 8 .metadata.uid) }}
{{- end }}
{{- $marks := dict }}
{{- /* `kubectl apply` and Argo CD would create these hooks at the installation, and never bootstrap. */}}
{{- if include "holdfast.helmRunsHooks" . }}
  {{- $_ := set $marks $ownMark (dict "helm.sh/hook" "pre-upgrade,pre-rollback" "helm.sh/hook-weight" "-100") }}
  {{- if .Release.IsInstall }}{{ $_ := set $marks $installing (dict "helm.sh/hook" "pre-install") }}{{ end }}
  {{- if $hasJob }}
    {{- $last := dict "helm.sh/hook" "post-install,post-upgrade,post-rollback" "helm.sh/hook-weight" "100" }}
    {{- $_ := set $marks (printf "%s.installed" .Release.Name) $last }}
  {{- end }}
{{- end }}
{{- if $isRetry }}
  {{- /* With these owner annotations, a later upgrade can adopt the mark. */}}
  {{- $_ := set $marks $upgraded (dict "helm.sh/hook" "pre-rollback" "helm.sh/hook-weight" "-100" "helm.sh/resource-policy" "keep"
    "meta.helm.sh/release-name" .Release.Name "meta.helm.sh/release-namespace" .Release.Namespace) }}
{{- else if .Release.IsUpgrade }}
  {{- $_ := set $marks $upgraded (dict "helm.sh/resource-policy" "keep") }}
{{- end }}
{{- range $name, $annotations := $marks }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
  annotations: {{- toYaml $annotations | nindent 4 }}
data:
  release: This keeps a rollback or an upgrade from bootstrapping an empty cluster. Do not delete it.
  {{- if and (eq $name $installing) $hasJob (not $found.claims) }}
  bootstraps: {{ quote $.Values.clusterId }}
  {{- end }}
{{- end }}
{{- range $name := list $upgraded $upgrading }}
{{- if and $.Release.IsInstall (lookup "v1" "ConfigMap" $.Release.Namespace $name) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" $ | nindent 4 }}
  annotations:
    # An uninstalled release has left it. This hook deletes it.
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
{{- end }}
{{- if $hasJob }}
{{- $name := printf "%s-init" .Release.Name }}
{{- $record := printf "sh.helm.release.v1.%s.v%d" .Release.Name (add1 .Release.Revision) }}
{{- $signs := list (list "secret" $record) (list "configMap" $record) (list "configMap" $upgraded) }}
{{- $script := `for sign in /etc/holdfast/later-revision-*; do
  if [ -e "$sign" ]; then
    echo "This is not the first installation of the release, so no cluster is bootstrapped."
    echo "If the nodes have lost their data, restore it. For an empty cluster, run: holdfast cluster init"
    exit 0
  fi
done
exec "$0" "$@"` }}
{{- if $isRetry }}
  {{- /* A Job is immutable, and the earlier one may have failed, or may have seen this revision. */}}
  {{- $name = printf "%s-%d" $name .Release.Revision }}
{{- else }}
  {{- with $found.strayClaims }}
    {{- fail (printf "an earlier installation has left claims that no group uses (%s), so this one might bootstrap a second cluster: use its groups, or set init=false" (join ", " .)) }}
  {{- end }}
  {{- /* After a failed upgrade, `helm uninstall` misses this job. A job cannot be changed or run again. */}}
  {{- if lookup "batch/v1" "Job" .Release.Namespace $name }}
    {{- fail (printf "an earlier installation has left its job: first run `kubectl delete job %s`" $name) }}
  {{- end }}
  {{- $signs = concat $signs (list (list "configMap" $upgrading) (list "configMap" $ownMark)) | uniq }}
  {{- with $found.claims }}
    {{- $script = printf `echo "An earlier installation may have left its claims, so no cluster is bootstrapped: %s"
echo "If the nodes stay unready, check dataDirectory, or restore. For an empty cluster, run: holdfast cluster init"` (join ", " .) }}
  {{- end }}
{{- end }}
{{- $sources := list }}
{{- range $at, $sign := $signs }}
  {{- $items := list (dict "key" "release" "path" (printf "later-revision-%d" $at)) }}
  {{- $sources = append $sources (dict (first $sign) (dict "name" (last $sign) "optional" true "items" $items)) }}
{{- end }}
{{- $args := list "cluster" "init" "--wait" "1h" "--admin-endpoints" (join "," $voters) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec: {{- include "holdfast.job" (list . $layout (dict "script" $script "args" $args "retries" 3 "sources" $sources)) | nindent 2 }}
{{- end }}
