{{- /* A pod cannot read the zone of its machine. So each group is a StatefulSet that is bound to one zone. */ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $scheme := ternary "HTTPS" "HTTP" (dig "tls" "metrics" false .Values.config) }}
{{- range $key, $group := dig $layout.region "groups" dict .Values.regions }}
{{- with $ }}
{{- $name := printf "%s-%s" .Release.Name $key }}
{{- $storage := merge (dict) ($group.storage | default dict) .Values.storage }}
{{- if gt (len $name) 52 }}
  {{- fail (printf "%s is too long for a StatefulSet, which may have 52 characters: shorten the name of the release or the group" $name) }}
{{- end }}
{{- $first := dig "spec" "ordinals" "start" $group.firstId (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) | int }}
{{- if ne $first (int $group.firstId) }}
  {{- fail (printf "the firstId of the group %s must stay %d, or its nodes would be deleted: add another group instead" $key $first) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
data:
  node.toml: | {{- include "holdfast.config" (list . $layout $group) | trim | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ $group.count | default 1 | int }}
  ordinals:
    start: {{ int $group.firstId }}
  # Founders wait for each other, so none of them is ready before all have started.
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
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      automountServiceAccountToken: false
      # The variables of a Service named holdfast would begin like those of the program.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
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
        {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- $machines := deepCopy .Values.placement.nodeSelector }}
      {{- with .Values.placement.zoneLabel }}{{ $_ := set $machines . $group.zone }}{{ end }}
      {{- with $machines }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.placement.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.placement.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- if .Values.placement.onePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "holdfast.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: holdfast
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          args: [serve, --config, /etc/holdfast/node.toml]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: HOLDFAST_NODE__ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - { name: HOLDFAST_NODE__HOST, value: "$(POD_NAME).{{ $layout.domain }}" }
            # The others are for commands in `kubectl exec`.
            - { name: HOLDFAST_ENDPOINTS, value: {{ include "holdfast.endpoints" (list $layout 7100) | quote }} }
            - { name: HOLDFAST_ADMIN_ENDPOINTS, value: {{ include "holdfast.endpoints" (list $layout 7200) | quote }} }
            - { name: HOLDFAST_TLS_CA, value: /etc/holdfast/ca.crt }
            - { name: HOLDFAST_TLS_CERT, value: /etc/holdfast/tls.crt }
            - { name: HOLDFAST_TLS_KEY, value: /etc/holdfast/tls.key }
          {{- with .Values.backup.environmentSecret }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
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
          # The last lines of the log say why a node stopped.
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- $group.resources | default .Values.resources | toYaml | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/holdfast, readOnly: true }
            - { name: data, mountPath: /var/lib/holdfast }
            {{- if .Values.backup.claim }}
            - { name: backups, mountPath: /mnt/backups }
            {{- end }}
      volumes:
        - name: config
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: { name: {{ $name }} }
              {{- $files := list
                (list (.Values.tls.secret | default (printf "%s-tls" .Release.Name)) "tls.crt" "tls.key" "ca.crt")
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
              {{- range .Values.extraSecrets }}
              - secret: { name: {{ quote . }} }
              {{- end }}
        {{- with .Values.backup.claim }}
        - name: backups
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $storage.size }}
{{- end }}
{{- end }}
