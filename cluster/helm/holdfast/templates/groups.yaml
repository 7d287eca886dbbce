{{- /* A pod cannot read the zone of its machine. So each group is a StatefulSet that is bound to one zone. */ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $scheme := ternary "HTTPS" "HTTP" (dig "tls" "metrics" false .Values.config) }}
{{- range $key, $group := dig $layout.region "groups" dict .Values.regions }}
{{- with $ }}
{{- $name := printf "%s-%s" .Release.Name $key }}
{{- $count := dig "count" 1 $group | int }}
{{- $config := include "holdfast.config" (list . $layout $group) | trim }}
{{- if gt (len $name) 52 }}
  {{- fail (printf "%s is too long for a StatefulSet, which may have 52 characters: shorten the name of the release or the group" $name) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
data:
  node.toml: | {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  annotations:
    # An upgrade needs the number of nodes even while they are stopped.
    holdfast/count: {{ quote $count }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ ternary 0 $count $layout.stopped }}
  ordinals:
    start: {{ int $group.firstId }}
  # The initial voters wait for each other, so none is ready before all have started.
  podManagementPolicy: Parallel
  # Rolling updates ignore disruption budgets, and would restart a pod of every group at once.
  updateStrategy:
    type: OnDelete
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
      holdfast/group: {{ quote $key }}
  template:
    metadata:
      labels: {{- include "holdfast.selector" . | nindent 8 }}
        holdfast/group: {{ quote $key }}
        app.kubernetes.io/component: {{ ternary "replica" "quorum" (eq $group.role "replica") }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # A node reads its settings at the start, so other settings must make another revision.
        holdfast/settings: {{ sha256sum $config | quote }}
        {{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
        {{- /* With label tracking, Argo CD would prune all pods once their StatefulSets orphan them. */}}
        {{- if not (include "holdfast.helmRunsHooks" .) }}
          {{- $annotations = merge $annotations (dict "argocd.argoproj.io/sync-options" "Prune=false") }}
        {{- end }}
        {{- with $annotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "holdfast.pod" (list . true "" $group.zone) | nindent 6 }}
      terminationGracePeriodSeconds: 60
      containers:
        - name: holdfast
          args: [serve, --config, /etc/holdfast/node.toml]
          {{- include "holdfast.container" (list . $layout true false) | nindent 10 }}
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: HOLDFAST_NODE__ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: HOLDFAST_NODE__HOST, value: "$(POD_NAME).{{ $layout.domain }}" }
          ports:
            - { name: client, containerPort: 7100 }
            - { name: admin, containerPort: 7200 }
            - { name: peer, containerPort: 7300 }
            - { name: metrics, containerPort: 7400 }
          # After a crash, a large store takes long to open. It gets an hour.
          startupProbe:
            httpGet: { path: /healthz, port: metrics, scheme: {{ $scheme }} }
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: { path: /healthz, port: metrics, scheme: {{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{- $group.resources | default .Values.resources | toYaml | nindent 12 }}
        {{- with .Values.sidecars }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes: {{- include "holdfast.volumes" (list . $name list) | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec: {{- include "holdfast.claim" (list . $group) | nindent 8 }}
{{- end }}
{{- end }}
