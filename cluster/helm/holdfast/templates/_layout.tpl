{{/*
The nodes of all regions, as JSON. Every other template reads this, so each begins with the refusals.

  region, domain   those of this release
  nodes            each with id, host, role, zone, region and group
  voters           those of them that create the cluster
*/}}
{{- define "holdfast.layout" -}}
{{- $regions := .Values.regions -}}
{{- if not .Values.clusterId -}}
  {{- fail "clusterId is required: make one with `uuidgen`, and keep it in your values file" -}}
{{- end -}}
{{- if not $regions -}}
  {{- fail "regions is required: describe a region with voters in three zones" -}}
{{- end -}}
{{- $here := .Values.region | default (ternary (first (keys $regions)) "" (eq (len $regions) 1)) -}}
{{- if not (hasKey $regions $here) -}}
  {{- fail (printf "region must name the region of this release, one of: %s" (keys $regions | sortAlpha | join ", ")) -}}
{{- end -}}
{{- $layout := dict "region" $here "nodes" list "voters" list -}}
{{- range $name, $region := $regions -}}
  {{- $domain := $region.domain | default (printf "%s-nodes.%s.svc.cluster.local" $.Release.Name $.Release.Namespace) -}}
  {{- if eq $name $here }}{{ $_ := set $layout "domain" $domain }}{{ end -}}
  {{- range $key, $group := $region.groups -}}
    {{- range $offset := until (int ($group.count | default 1)) -}}
      {{- $id := add $group.firstId $offset -}}
      {{- $host := printf "%s-%s-%d.%s" $.Release.Name $key $id $domain -}}
      {{- $node := dict "id" $id "host" $host "role" $group.role "zone" $group.zone "region" $name "group" $key -}}
      {{- $_ := set $layout "nodes" (append $layout.nodes $node) -}}
      {{- if eq $group.role "voter" }}{{ $_ := set $layout "voters" (append $layout.voters $node) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- include "holdfast.refuseLayout" (list . $layout) -}}
{{- include "holdfast.refuseValues" . -}}
{{- toJson $layout -}}
{{- end -}}

{{/* Refuses nodes that would collide, or would not survive the loss of a zone. */}}
{{- define "holdfast.refuseLayout" -}}
{{- $values := (first .).Values -}}
{{- $layout := last . -}}
{{- $owners := dict -}}
{{- range $layout.nodes -}}
  {{- $group := printf "%s/%s" .region .group -}}
  {{- $other := get $owners (toString .id) -}}
  {{- if $other -}}
    {{- fail (printf "the groups %s and %s both have the node id %d: change the firstId of the new one" $other $group .id) -}}
  {{- end -}}
  {{- $_ := set $owners (toString .id) $group -}}
{{- end -}}
{{- $voters := len $layout.voters -}}
{{- $votes := dict -}}
{{- $zones := list -}}
{{- range $layout.voters -}}
  {{- $zone := printf "%s/%s" .region .zone -}}
  {{- $_ := set $votes $zone (add1 (get $votes $zone | default 0)) -}}
  {{- $zones = append $zones .zone -}}
{{- end -}}
{{- range $zone, $count := $votes -}}
  {{- if gt (mul 2 $count) $voters -}}
    {{- fail (printf "the zone %s has %d of %d voters, so its loss would stop the cluster: use three zones" $zone $count $voters) -}}
  {{- end -}}
{{- end -}}
{{- if eq (mod $voters 2) 0 -}}
  {{- fail (printf "there are %d voters, but a cluster needs an odd number, and at least 3" $voters) -}}
{{- end -}}
{{- range $values.leaderZones -}}
  {{- if not (has . $zones) -}}
    {{- fail (printf "leaderZones names %s, which has no voter; these have one: %s" . (uniq $zones | join ", ")) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses values that are missing, or that contradict each other. */}}
{{- define "holdfast.refuseValues" -}}
{{- $values := .Values -}}
{{- if not $values.image.repository -}}
  {{- fail "image.repository is required: build the image from cluster/Containerfile, and push it" -}}
{{- end -}}
{{- if eq (empty $values.tls.secret) (empty $values.tls.issuerRef) -}}
  {{- fail "set either tls.secret or tls.issuerRef: the nodes need a certificate" -}}
{{- end -}}
{{- if and $values.backup.bucket $values.backup.claim -}}
  {{- fail "set only one of backup.bucket and backup.claim" -}}
{{- end -}}
{{- if and (or $values.backup.keySecret $values.config.backup) (not (or $values.backup.bucket $values.backup.claim)) -}}
  {{- fail "there are settings for backups, but no place: set backup.bucket or backup.claim" -}}
{{- end -}}
{{- if and $values.monitoring.enabled (dig "tls" "metrics" false $values.config) -}}
  {{- fail "the PodMonitor of monitoring.enabled has no certificate, so it cannot be used with config.tls.metrics" -}}
{{- end -}}
{{- if gt (len $values.regions) 1 -}}
  {{- if $values.backup.claim -}}
    {{- fail "other regions cannot reach backup.claim: use backup.bucket" -}}
  {{- end -}}
  {{- range $name, $region := $values.regions -}}
    {{- if not $region.domain -}}
      {{- fail (printf "regions.%s.domain is required, so that the other regions find its pods" $name) -}}
    {{- end -}}
    {{- if and $values.networkPolicy.enabled (not $region.networks) -}}
      {{- fail (printf "regions.%s.networks is required, so that the other regions' NetworkPolicy admits its pods" $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The labels of all pods of this release. */}}
{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "holdfast.labels" -}}
{{ include "holdfast.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Takes a layout and a port. Gives that port of each node in this region, separated by commas. */}}
{{- define "holdfast.endpoints" -}}
{{- $layout := first . -}}
{{- $port := last . -}}
{{- $endpoints := list -}}
{{- range $layout.nodes -}}
  {{- if eq .region $layout.region }}{{ $endpoints = append $endpoints (printf "%s:%d" .host $port) }}{{ end -}}
{{- end -}}
{{- join "," $endpoints -}}
{{- end -}}
