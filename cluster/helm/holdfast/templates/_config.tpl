{{/*
Takes the root context, the layout and a group or one of its nodes. Gives the group's node.toml. A pod
adds its id and its host through the environment.
*/}}
{{- define "holdfast.config" -}}
{{- $values := (index . 0).Values -}}
{{- $layout := index . 1 -}}
{{- $group := index . 2 -}}
{{- /* All nodes are asked: a spare may have become a voter, and a replica may have the last copy. */ -}}
{{- $join := list -}}
{{- $defaults := dict -}}
{{- range $layout.nodes -}}
  {{- $join = append $join (printf "%s:7300" .host) -}}
  {{- if eq .role "spare" }}{{ $defaults = dict "replace_after_s" 1800 }}{{ end -}}
{{- end -}}
{{- $own := dict
  "node" (dict "data_dir" $layout.dataDir "zone" $group.zone "region" $layout.region "read_replica" (eq $group.role "replica"))
  "cluster" (dict "id" $values.clusterId "join" $join "found" "on-command")
  "listen" (dict "client" "0.0.0.0:7100" "admin" "0.0.0.0:7200" "peer" "0.0.0.0:7300" "metrics" "0.0.0.0:7400")
  "tls" (dict "cert" "/etc/holdfast/tls.crt" "key" "/etc/holdfast/tls.key" "ca" "/etc/holdfast/ca.crt")
  "automation" (dict "voters" (len $layout.voters) "leader_zones" $values.leaderZones "rebuild_empty" $values.rebuildEmpty)
-}}
{{- if $values.rootKey.secret }}{{ $_ := set $own "root_key" (dict "file" "/etc/holdfast/root.key") }}{{ end -}}
{{- if $values.tls.clientCa }}{{ $_ := set $own.tls "client_ca" "/etc/holdfast/client-ca.crt" }}{{ end -}}
{{- if $layout.backupPlace -}}
  {{- $_ := set $own "backup" (dict "place" $layout.backupPlace) -}}
  {{- if $values.backup.keySecret }}{{ $_ := set $own.backup "key_file" "/etc/holdfast/backup.key" }}{{ end -}}
{{- end -}}
{{- $sections := dict "automation" $defaults -}}
{{- range $source := list $own $values.config -}}
  {{- range $section, $settings := $source -}}
    {{- $_ := set $sections $section (get $sections $section | default dict) -}}
    {{- range $name, $value := $settings }}{{ $_ := set (get $sections $section) $name $value }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range $section, $settings := $values.config -}}
  {{- range $name, $_ := $settings -}}
    {{- $setting := printf "%s.%s" $section $name -}}
    {{- if or (hasKey (get $own $section | default dict) $name) (has $setting (list "node.id" "node.host" "cluster.initial_members" "tls.issuers")) -}}
      {{- fail (printf "remove config.%s: the chart sets it from its other values" $setting) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $issuers := ($values.tokens).issuers | default list -}}
{{- $kubernetes := ($values.tokens).kubernetes | default dict -}}
{{- if $kubernetes.enabled -}}
  {{- $issuers = append $issuers (dict
    "name" "k8s"
    "issuer" ($kubernetes.issuer | default "https://kubernetes.default.svc.cluster.local")
    "audience" ($kubernetes.audience | default "holdfast")
    "keys_url" "https://kubernetes.default.svc/openid/v1/jwks"
    "ca" "/etc/holdfast/kubernetes-ca.crt"
    "token_file" "/etc/holdfast/kubernetes-token") -}}
{{- end -}}
{{- /* The chart's default would refuse a token's caller at the handshake. */ -}}
{{- if and $issuers (not (hasKey $sections.tls "require_identity")) -}}
  {{- $_ := set (set $sections.tls "require_client_cert" false) "require_identity" true -}}
{{- end -}}
{{- /* toToml would write the numbers of a values file as fractions. */ -}}
{{- range $section, $settings := $sections }}
[{{ $section }}]
  {{- range $name, $value := $settings }}
{{ $name }} = {{ toJson $value }}
  {{- end }}
{{- end }}
{{- range $issuers }}
[[tls.issuers]]
  {{- range $name, $value := . }}
    {{- if kindIs "map" $value }}
      {{- range $claim, $wanted := $value }}
{{ $name }}.{{ toJson $claim }} = {{ kindIs "string" $wanted | ternary $wanted (toJson $wanted) | toJson }}
      {{- end }}
    {{- else }}
{{ $name }} = {{ toJson $value }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if eq $group.role "voter" }}
  {{- range $layout.voters }}
[[cluster.initial_members]]
id = {{ int .id }}
peer = "{{ .host }}:7300"
client = "{{ .host }}:7100"
admin = "{{ .host }}:7200"
  {{- end }}
{{- end }}
{{- end -}}
