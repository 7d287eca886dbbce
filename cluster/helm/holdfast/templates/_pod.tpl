{{/* What the pods of nodes and of jobs have in common. */}}

{{/*
Takes the root context, whether the pod is a node, the account with which it calls Kubernetes, and a
zone. The last two may be empty. Gives fields of a pod.
*/}}
{{- define "holdfast.pod" -}}
{{- $isNode := index . 1 -}}
{{- $account := index . 2 -}}
{{- $zone := last . -}}
{{- with first . -}}
serviceAccountName: {{ $account | default .Release.Name }}
automountServiceAccountToken: {{ not (empty $account) }}
# The variables of a Service named holdfast would begin like those of the program.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
securityContext:
  runAsNonRoot: true
  seccompProfile: { type: RuntimeDefault }
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 2 }}{{ end }}
{{- $machines := deepCopy .Values.placement.nodeSelector }}
{{- if and $zone .Values.placement.zoneLabel }}{{ $_ := set $machines .Values.placement.zoneLabel $zone }}{{ end }}
{{- with $machines }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- $affinity := deepCopy (.Values.placement.affinity | default dict) }}
{{- if and $isNode .Values.placement.onePerMachine }}
  {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $nodes := dict "matchLabels" (include "holdfast.selector" . | fromYaml) }}
  {{- $apart := $affinity.podAntiAffinity | default dict }}
  {{- $terms := append (get $apart $required | default list) (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes) }}
  {{- $_ := set $affinity "podAntiAffinity" (set $apart $required $terms) }}
{{- end }}
{{- with $affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.placement.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.placement.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.initContainers }}
initContainers: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
Takes the root context, the layout, and whether the pod has the volumes data and input. Gives fields
of the program's container. The last is `env`, so that the caller can continue that list.
*/}}
{{- define "holdfast.container" -}}
{{- $values := (index . 0).Values -}}
{{- $layout := index . 1 -}}
{{- $image := printf "%s:%s" $values.image.repository ($values.image.tag | default (index . 0).Chart.AppVersion) -}}
image: {{ list $image $values.image.digest | compact | join "@" | quote }}
{{- with $values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
# The last lines of the log say why the program stopped.
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: config, mountPath: /etc/holdfast, readOnly: true }
  - { name: tmp, mountPath: /tmp }
  {{- if index . 2 }}
  - { name: data, mountPath: /var/lib/holdfast }
  {{- end }}
  {{- if index . 3 }}
  - { name: load-input, mountPath: /mnt/input }
  {{- end }}
  {{- if $values.backup.claim }}
  - { name: backups, mountPath: /mnt/backups }
  {{- end }}
  {{- with $values.extraVolumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- with $values.backup.environmentSecret }}
envFrom:
  - secretRef: { name: {{ quote . }} }
{{- end }}
env:
  # For the commands of jobs and of `kubectl exec`.
  - { name: HOLDFAST_ENDPOINTS, value: {{ include "holdfast.endpoints" (list $layout 7100) | quote }} }
  - { name: HOLDFAST_ADMIN_ENDPOINTS, value: {{ include "holdfast.endpoints" (list $layout 7200) | quote }} }
  - { name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.crt }
  - { name: HOLDFAST_TLS_CERT, value: /etc/holdfast/tls.crt }
  - { name: HOLDFAST_TLS_KEY, value: /etc/holdfast/tls.key }
  {{- with $values.extraEnv }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end -}}

{{/*
Takes the root context, the ConfigMap with node.toml, if any, and further sources of /etc/holdfast.
Gives all volumes but data.
*/}}
{{- define "holdfast.volumes" -}}
{{- $configMap := index . 1 -}}
{{- $sources := last . -}}
{{- with first . -}}
- name: config
  projected:
    defaultMode: 288 # 0440
    sources:
      {{- with $configMap }}
      - configMap: { name: {{ . }} }
      {{- end }}
      {{- $certificate := list (.Values.tls.secret | default (printf "%s-tls" .Release.Name)) "tls.crt" "tls.key" }}
      {{- if not .Values.tls.ca }}{{ $certificate = append $certificate "ca.crt" }}{{ end }}
      {{- $files := list
        $certificate
        (list .Values.rootKey.secret "root.key")
        (list .Values.backup.keySecret "backup.key") }}
      {{- range $files }}
      {{- if first . }}
      - secret:
          name: {{ first . | quote }}
          items:
            {{- range rest . }}
            - { key: {{ . }}, path: {{ . }} }
            {{- end }}
      {{- end }}
      {{- end }}
      {{- range $path, $bundle := dict "ca.crt" .Values.tls.ca "client-ca.crt" .Values.tls.clientCa }}
      {{- with $bundle }}
      - {{ ternary "configMap" "secret" (empty .secret) }}:
          name: {{ .secret | default .configMap | quote }}
          items: [{ key: {{ .key | default "ca.crt" | quote }}, path: {{ $path }} }]
      {{- end }}
      {{- end }}
      {{- if ((.Values.tokens).kubernetes).enabled }}
      # Every service account may fetch the keys that sign tokens.
      - serviceAccountToken: { path: kubernetes-token }
      - configMap:
          name: kube-root-ca.crt
          items: [{ key: ca.crt, path: kubernetes-ca.crt }]
      {{- end }}
      {{- range .Values.extraSecrets }}
      - secret: { name: {{ quote . }} }
      {{- end }}
      {{- with $sources }}{{ toYaml . | nindent 6 }}{{ end }}
- { name: tmp, emptyDir: {} }
{{- with .Values.backup.claim }}
- name: backups
  persistentVolumeClaim: { claimName: {{ quote . }} }
{{- end }}
{{- with .Values.extraVolumes }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end }}
{{- end -}}

{{/* Takes the root context and a group. Gives the spec of a claim for one of its nodes. */}}
{{- define "holdfast.claim" -}}
{{- $storage := merge (dict) ((last .).storage | default dict) (first .).Values.storage -}}
accessModes: [ReadWriteOnce]
{{- with $storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ $storage.size }}
{{- end -}}

{{/* Jobs have other labels than nodes, so that no Service, budget or anti-affinity counts them. */}}
{{- define "holdfast.jobSelector" -}}
app.kubernetes.io/name: holdfast-job
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/*
Takes the root context, the layout and a job. Gives the spec of a Job that runs the program.

  args              its arguments
  account           the service account with which it calls Kubernetes
  script            a shell script that runs instead, and gets the program's name as $0
  sources           further sources of /etc/holdfast
  input, env        the source of a volume at /mnt/input, and further variables
  retries           how often it is retried after a failure; default 0
  node, configMap   the node whose settings it gets, and where they are
  data, group       the source of its volume named data, and the group whose zone and resources it gets
*/}}
{{- define "holdfast.job" -}}
{{- $root := index . 0 -}}
{{- $values := $root.Values -}}
{{- $job := index . 2 -}}
{{- $resources := ($values.jobs).resources | default dict -}}
{{- with $job.group }}{{ $resources = .resources | default $values.resources }}{{ end -}}
backoffLimit: {{ $job.retries | default 0 }}
template:
  metadata:
    labels: {{- include "holdfast.jobSelector" $root | nindent 6 }}
      {{- with $values.podLabels }}{{ toYaml . | nindent 6 }}{{ end }}
    {{- with merge (dict) (($values.jobs).podAnnotations | default dict) ($values.podAnnotations | default dict) }}
    annotations: {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    restartPolicy: Never
    {{- include "holdfast.pod" (list $root false $job.account ($job.group).zone) | nindent 4 }}
    containers:
      - name: holdfast
        {{- with $job.script }}
        command: {{ list "/bin/sh" "-c" . "holdfast" | toJson }}
        {{- end }}
        args: {{ toJson $job.args }}
        resources: {{- toYaml $resources | nindent 10 }}
        {{- include "holdfast.container" (list $root (index . 1) $job.data $job.input) | nindent 8 }}
          {{- with $job.node }}
          - { name: HOLDFAST_NODE__ID, value: {{ int .id | quote }} }
          - { name: HOLDFAST_NODE__HOST, value: {{ quote .host }} }
          {{- end }}
          {{- with $job.env }}{{ toYaml . | nindent 10 }}{{ end }}
    volumes: {{- include "holdfast.volumes" (list $root $job.configMap $job.sources) | nindent 6 }}
      {{- with $job.input }}
      - name: load-input
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $job.data }}
      - name: data
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end -}}

{{/*
The same for a script that needs no other object of the release, and so can run before they exist.
It gets no volumes or init containers, and only its own variables.
*/}}
{{- define "holdfast.standaloneJob" -}}
{{- $spec := include "holdfast.job" . | fromYaml -}}
{{- $pod := omit $spec.template.spec "volumes" "initContainers" -}}
{{- if not (last .).account }}{{ $pod = omit $pod "serviceAccountName" }}{{ end -}}
{{- $container := omit (first $pod.containers) "volumeMounts" "envFrom" "env" -}}
{{- with (last .).env }}{{ $_ := set $container "env" . }}{{ end -}}
{{- $_ := set $pod "containers" (list $container) -}}
{{- $_ := set $spec.template "spec" $pod -}}
{{- /* Argo CD has no timeout for a pod that cannot start. */ -}}
{{- toYaml (set $spec "activeDeadlineSeconds" 600) -}}
{{- end -}}
