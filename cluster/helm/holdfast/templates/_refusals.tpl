{{/* Refuses nodes that would collide, or would not survive the loss of a zone. */}}
{{- define "holdfast.refuseLayout" -}}
{{- $values := (first .).Values -}}
{{- $layout := last . -}}
{{- if not $layout.local -}}
  {{- fail (printf "the region %s has no node: to stop its nodes, set `stopped: true`" $layout.region) -}}
{{- end -}}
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
{{- range $name, $bundle := pick $values.tls "ca" "clientCa" -}}
  {{- if and $bundle (eq (empty $bundle.secret) (empty $bundle.configMap)) -}}
    {{- fail (printf "set either tls.%s.secret or tls.%s.configMap" $name $name) -}}
  {{- end -}}
{{- end -}}
{{- if and $values.backup.bucket $values.backup.claim -}}
  {{- fail "set only one of backup.bucket and backup.claim" -}}
{{- end -}}
{{- if and (or $values.backup.keySecret ($values.backup.verify).schedule $values.config.backup) (not (or $values.backup.bucket $values.backup.claim)) -}}
  {{- fail "there are settings for backups, but no backup location: set backup.bucket or backup.claim" -}}
{{- end -}}
{{- if and $values.monitoring.enabled (dig "tls" "metrics" false $values.config) -}}
  {{- fail "the PodMonitor of monitoring.enabled has no certificate, so it cannot be used with config.tls.metrics" -}}
{{- end -}}
{{- range $label, $_ := $values.podLabels -}}
  {{- if regexMatch "^(app.kubernetes.io/(name|instance|component)|holdfast/group)$" $label -}}
    {{- fail (printf "remove %s from podLabels: the chart finds its pods by this label" $label) -}}
  {{- end -}}
{{- end -}}
{{- range concat ($values.extraEnv | default list) (($values.load).env | default list) -}}
  {{- if regexMatch "^HOLDFAST_.*__" (upper .name) -}}
    {{- fail (printf "remove %s from extraEnv or load.env: settings go into `config`, where the chart checks them" .name) -}}
  {{- end -}}
{{- end -}}
{{- if gt (len $values.regions) 1 -}}
  {{- if (($values.tokens).kubernetes).enabled -}}
    {{- fail "other regions could not check the tokens of tokens.kubernetes: list each Kubernetes cluster in tokens.issuers" -}}
  {{- end -}}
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

{{/* Refuses a memory budget above the limit at which Kubernetes kills a node. */}}
{{- define "holdfast.refuseMemory" -}}
{{- $values := (first .).Values -}}
{{- $budget := dig "limits" "memory_budget_mib" 0 $values.config | int64 -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- range $key, $group := dig (last .).region "groups" dict $values.regions -}}
  {{- with $limit := (($group.resources | default $values.resources).limits).memory -}}
    {{- $unit := regexFind "[A-Za-z]*$" (toString $limit) -}}
    {{- if not (hasKey $units $unit) -}}
      {{- fail (printf "the memory limit %v of the group %s needs a unit such as Mi or Gi" $limit $key) -}}
    {{- else if gt (mulf $budget 1048576) (mulf (trimSuffix $unit (toString $limit)) (get $units $unit)) -}}
      {{- fail (printf "config.limits.memory_budget_mib is %d, but the group %s has a memory limit of %v: raise resources.limits.memory" $budget $key $limit) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Refuses a restore, a recovery or a load that cannot succeed. */}}
{{- define "holdfast.refuseFill" -}}
{{- $values := (first .).Values -}}
{{- $layout := last . -}}
{{- if gt (list $values.restore $values.recover $values.load | compact | len) 1 -}}
  {{- fail "set only one of restore, recover and load" -}}
{{- end -}}
{{- with $layout.fill -}}
  {{- $ids := list -}}
  {{- range $layout.nodes }}{{ if ne .role "replica" }}{{ $ids = append $ids (int .id) }}{{ end }}{{ end -}}
  {{- if not (has (int .node) $ids) -}}
    {{- fail (printf "the `node` of restore, recover or load becomes the first voter, so it must be one of: %s" (join ", " $ids)) -}}
  {{- end -}}
{{- end -}}
{{- with $values.restore -}}
  {{- if not (or .place $layout.backupPlace) -}}
    {{- fail "restore needs a backup location: set backup.bucket, backup.claim or restore.place" -}}
  {{- else if eq (lower (.cluster | default "")) (lower $values.clusterId) -}}
    {{- fail "a restored cluster needs a new clusterId: make one with `uuidgen`" -}}
  {{- end -}}
{{- end -}}
{{- with $values.load -}}
  {{- if eq (empty .file) (empty .move) -}}
    {{- fail "set either load.file or load.move" -}}
  {{- end -}}
{{- end -}}
{{- with $values.recover -}}
  {{- if eq (.directory | default "data") (base $layout.dataDir) -}}
    {{- fail "recover copies the old data, so it needs a new dataDirectory and a new clusterId" -}}
  {{- end -}}
{{- end -}}
{{- end -}}
