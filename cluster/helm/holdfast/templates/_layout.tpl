{{/*
The nodes of all regions, as JSON. Every other template reads this, so each begins with the refusals.

  region, domain   those of this release
  nodes            each with id, host, role, zone, region, group and claim
  voters           those of them that bootstrap the cluster
  local            those of them that belong to this release
  fill             the values of restore, recover or load, if one of them is set
  stopped          whether no node may run
  rollsOut         whether a job removes members and replaces pods
  dataDir          the data directory in a pod
  backupPlace      the backup location, if there is one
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
{{- $fill := or .Values.restore .Values.recover .Values.load -}}
{{- /* The data is below the mount point, because the node may not change the mode of that. */ -}}
{{- $layout := dict "region" $here "nodes" list "voters" list "local" list
  "fill" $fill
  "stopped" (or .Values.stopped $fill | empty | not)
  "dataDir" (printf "/var/lib/holdfast/%s" (.Values.dataDirectory | default "data"))
  "backupPlace" (ternary .Values.backup.bucket "/mnt/backups" (empty .Values.backup.claim))
-}}
{{- $_ := set $layout "rollsOut" (and (.Values.rollout).enabled (not $layout.stopped)) -}}
{{- range $name, $region := $regions -}}
  {{- $domain := $region.domain | default (printf "%s-nodes.%s.svc.cluster.local" $.Release.Name $.Release.Namespace) -}}
  {{- if eq $name $here }}{{ $_ := set $layout "domain" $domain }}{{ end -}}
  {{- range $key, $group := $region.groups -}}
    {{- range $offset := until (int (dig "count" 1 $group)) -}}
      {{- $id := add $group.firstId $offset -}}
      {{- $host := printf "%s-%s-%d.%s" $.Release.Name $key $id $domain -}}
      {{- $node := dict "id" $id "host" $host "role" $group.role "zone" $group.zone "region" $name "group" $key -}}
      {{- $_ := set $node "claim" (printf "data-%s-%s-%d" $.Release.Name $key $id) -}}
      {{- if eq $name $here }}{{ $_ := set $layout "local" (append $layout.local $node) }}{{ end -}}
      {{- $_ := set $layout "nodes" (append $layout.nodes $node) -}}
      {{- if eq $group.role "voter" }}{{ $_ := set $layout "voters" (append $layout.voters $node) }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- include "holdfast.refuseLayout" (list . $layout) -}}
{{- include "holdfast.refuseValues" . -}}
{{- include "holdfast.refuseMemory" (list . $layout) -}}
{{- include "holdfast.refuseFill" (list . $layout) -}}
{{- toJson $layout -}}
{{- end -}}

{{/*
Not empty if Helm itself runs the hooks, as it does under Flux. `helm template` and Argo CD render
every run as an installation. They get nothing from `lookup`, whereas a server answers even if the
list is empty.
*/}}
{{- define "holdfast.helmRunsHooks" -}}
{{- if or .Release.IsUpgrade (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") }}yes{{ end -}}
{{- end -}}

{{/*
The annotations that make Argo CD run a hook together with the other objects. If a sync has a second
phase or wave, Argo CD waits until the first one is healthy. A broken pod or a failed CronJob would
then block the rollout, and the sync would never end.
*/}}
{{- define "holdfast.syncHook" -}}
argocd.argoproj.io/hook: Sync
argocd.argoproj.io/sync-wave: "0"
{{- end -}}

{{/* Takes a duration such as 10m. Gives its seconds. */}}
{{- define "holdfast.seconds" -}}
{{- mul (regexFind "[0-9]+" .) (get (dict "s" 1 "m" 60 "h" 3600) (trunc -1 .)) -}}
{{- end -}}

{{/* The labels of all pods of this release. */}}
{{- define "holdfast.selector" -}}
app.kubernetes.io/name: holdfast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "holdfast.labels" -}}
{{- $chart := printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" -}}
{{- $own := dict "app.kubernetes.io/managed-by" .Release.Service "helm.sh/chart" $chart -}}
{{- merge $own (include "holdfast.selector" . | fromYaml) (.Values.commonLabels | default dict) | toYaml -}}
{{- end -}}

{{/* Takes a layout and a port. Gives that port of each node in this region, separated by commas. */}}
{{- define "holdfast.endpoints" -}}
{{- $layout := first . -}}
{{- $port := last . -}}
{{- $endpoints := list -}}
{{- range $layout.local }}{{ $endpoints = append $endpoints (printf "%s:%d" .host $port) }}{{ end -}}
{{- join "," $endpoints -}}
{{- end -}}
