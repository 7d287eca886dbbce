{{/*
Takes the root context and the layout. Compares the layout with what the release has in Kubernetes,
and refuses changes that would separate nodes from their data. `helm template` sees nothing there.
Gives JSON:

  removesPods   whether the same cluster goes on with fewer of its pods
  claims        the claims that may have data of the release
  strayClaims   the claims that no node of the layout uses
*/}}
{{- define "holdfast.changes" -}}
{{- $root := first . -}}
{{- $layout := last . -}}
{{- $values := $root.Values -}}
{{- $groups := dig $layout.region "groups" dict $values.regions -}}
{{- $ours := dict "StatefulSet" list "PersistentVolumeClaim" list -}}
{{- range $kind, $version := dict "StatefulSet" "apps/v1" "PersistentVolumeClaim" "v1" -}}
  {{- range (lookup $version $kind $root.Release.Namespace "").items -}}
    {{- $labels := pick (.metadata.labels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" -}}
    {{- if deepEqual $labels (include "holdfast.selector" $root | fromYaml) -}}
      {{- $_ := set $ours $kind (append (get $ours $kind) .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* Claims outlast `helm uninstall`, so these checks also cover a second installation. */ -}}
{{- $stray := list -}}
{{- $bound := list -}}
{{- range $claim := $ours.PersistentVolumeClaim -}}
  {{- $name := $claim.metadata.name -}}
  {{- with $group := get $claim.metadata.labels "holdfast/group" -}}
    {{- if $claim.spec.volumeName }}{{ $bound = append $bound $group }}{{ end -}}
    {{- $stray = append $stray $name -}}
    {{- range $layout.local -}}
      {{- if eq .claim $name -}}
        {{- $stray = without $stray $name -}}
      {{- else if hasSuffix (printf "-%d" (int .id)) $name -}}
        {{- fail (printf "node %d has its data in the claim %s, so its group must keep the name %s instead of %s" (int .id) $name $group .group) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* A claim that was made by hand, as from a snapshot, may have other labels, or none. */ -}}
{{- $claims := list -}}
{{- $pattern := printf "^data-%s-.+-[0-9]+$" $root.Release.Name -}}
{{- range $claim := (lookup "v1" "PersistentVolumeClaim" $root.Release.Namespace "").items -}}
  {{- $name := $claim.metadata.name -}}
  {{- $instance := dig "labels" "app.kubernetes.io/instance" "" $claim.metadata -}}
  {{- $counts := and (regexMatch $pattern $name) (has $instance (list "" $root.Release.Name)) -}}
  {{- range $layout.local }}{{ $counts = or $counts (eq .claim $name) }}{{ end -}}
  {{- if $counts }}{{ $claims = append $claims $name }}{{ end -}}
{{- end -}}

{{- $removesPods := false -}}
{{- range $set := $ours.StatefulSet -}}
  {{- $key := get $set.spec.selector.matchLabels "holdfast/group" -}}
  {{- $first := dig "spec" "ordinals" "start" 0 $set | int -}}
  {{- $count := dig "metadata" "annotations" "holdfast/count" $set.spec.replicas $set | int -}}
  {{- $runs := or $set.spec.replicas (dig "status" "replicas" 0 $set) -}}
  {{- $file := dig "data" "node.toml" "" (lookup "v1" "ConfigMap" $root.Release.Namespace $set.metadata.name) -}}
  {{- $was := dict "id" $values.clusterId "data_dir" $layout.dataDir "region" $layout.region -}}
  {{- range $setting := keys $was -}}
    {{- with regexFind (printf "(?m)^%s = \"[^\"]+" $setting) $file }}{{ $_ := set $was $setting (splitList "\"" . | last) }}{{ end -}}
  {{- end -}}
  {{- $sameId := eq (lower $was.id) (lower $values.clusterId) -}}
  {{- $sameDir := eq $was.data_dir $layout.dataDir -}}
  {{- if and (ne $was.region $layout.region) (hasKey $values.regions $was.region) -}}
    {{- fail (printf "this release has the nodes of the region %s, not %s: check `region` and the Kubernetes context" $was.region $layout.region) -}}
  {{- else if and $sameDir (not $sameId) -}}
    {{- fail (printf "clusterId must stay %s, which the nodes' data belongs to; a restored cluster also needs a new dataDirectory" $was.id) -}}
  {{- else if and $runs $layout.fill -}}
    {{- fail "nodes still run: before a restore, a recovery or a load, upgrade with only `stopped: true`, and wait until their pods are gone" -}}
  {{- else if and (not $sameDir) (or $runs (not $layout.stopped)) -}}
    {{- fail (printf "dataDirectory must stay %s, unless the nodes are stopped before and after this upgrade" (base $was.data_dir)) -}}
  {{- end -}}

  {{- $kept := 0 -}}
  {{- with $group := get $groups $key -}}
    {{- $kept = dig "count" 1 $group | int -}}
    {{- $zone := dig "spec" "nodeSelector" ($values.placement.zoneLabel | default "") $group.zone $set.spec.template -}}
    {{- $mayVote := eq (get $set.spec.template.metadata.labels "app.kubernetes.io/component") "quorum" -}}
    {{- if ne $first (int $group.firstId) -}}
      {{- fail (printf "the firstId of the group %s must stay %d, or its nodes would be deleted: add another group instead" $key $first) -}}
    {{- else if and (ne $zone $group.zone) (has $key $bound) -}}
      {{- fail (printf "the zone of the group %s must stay %s, where its volumes are: add another group instead" $key $zone) -}}
    {{- else if and $sameDir $mayVote (eq $group.role "replica") -}}
      {{- fail (printf "the nodes of the group %s may vote, so they cannot become replicas: add another group instead" $key) -}}
    {{- end -}}
  {{- end -}}
  {{- if and $sameDir (lt $kept $count) }}{{ $removesPods = true }}{{ end -}}
{{- end -}}
{{- toJson (dict "removesPods" $removesPods "strayClaims" $stray "claims" $claims) -}}
{{- end -}}
