{{/*
Takes the root context and the layout. Not empty if this upgrade retries an installation that was
to bootstrap the cluster, as Flux does. That is the case until a revision succeeds, or until an
upgrade finds a ready pod. templates/init.yaml creates the ConfigMaps that record this.
*/}}
{{- define "holdfast.retriesInstallation" -}}
{{- $root := first . -}}
{{- $layout := last . -}}
{{- if and $root.Release.IsUpgrade $root.Values.init (not $layout.stopped) -}}
  {{- $marks := dict -}}
  {{- range list "installing" "installed" "upgraded" -}}
    {{- $_ := set $marks . (lookup "v1" "ConfigMap" $root.Release.Namespace (printf "%s.%s" $root.Release.Name .)) -}}
  {{- end -}}
  {{- $isRetry := eq (dig "data" "bootstraps" "" $marks.installing) $root.Values.clusterId -}}
  {{- /* An older mark is that of an uninstalled release. */ -}}
  {{- $began := dig "metadata" "creationTimestamp" "" $marks.installing -}}
  {{- if or $marks.upgraded (ge (dig "metadata" "creationTimestamp" "" $marks.installed) $began) -}}
    {{- $isRetry = false -}}
  {{- end -}}
  {{- range $layout.local -}}
    {{- $set := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (printf "%s-%s" $root.Release.Name .group) -}}
    {{- if dig "status" "readyReplicas" 0 $set }}{{ $isRetry = false }}{{ end -}}
  {{- end -}}
  {{- if $isRetry }}yes{{ end -}}
{{- end -}}
{{- end -}}
