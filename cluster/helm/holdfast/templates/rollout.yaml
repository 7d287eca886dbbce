{{- /*
Runs `holdfast cluster roll-out` twice: before Helm changes anything, to remove the members whose pods
will go, and afterwards, to replace pods. Both jobs have one name, so each ends the one before it.
Their rights are hooks too, and so exist only while Helm waits.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- if $layout.rollsOut }}
{{- $name := printf "%s-rollout" .Release.Name }}
{{- $args := list "cluster" "roll-out" "--release" .Release.Name "--job" "$(JOB_UID)" "--expect-cluster" .Values.clusterId "--wait" (.Values.rollout.wait | default "10m") }}
{{- $pods := list }}
{{- range $layout.nodes }}
  {{- $pod := splitList "." .host | first }}
  {{- $args = append $args (printf "--%s=%s" (ternary "voters" "others" (eq .role "voter")) $pod) }}
  {{- if eq .region $layout.region }}{{ $pods = append $pods $pod }}{{ end }}
{{- end }}
{{- /* Argo CD would run a pre-upgrade hook before the first installation, too. */}}
{{- $before := ternary "pre-upgrade,pre-rollback" "pre-rollback" .Release.IsUpgrade }}
{{- $after := "post-upgrade,post-rollback" }}
{{- /* Otherwise the founding waits for another region, or for a command. */}}
{{- if and .Values.init (eq (len .Values.regions) 1) }}{{ $after = printf "post-install,%s" $after }}{{ end }}
{{- $labels := include "holdfast.labels" . | fromYaml }}
{{- $hook := dict "helm.sh/hook" (printf "%s,%s" $before $after) "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- $metadata := dict "name" $name "labels" $labels "annotations" $hook | toYaml | nindent 2 }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [list] }
  - { apiGroups: [""], resources: [pods, persistentvolumeclaims], verbs: [list] }
  - { apiGroups: [batch], resources: [jobs], verbs: [get], resourceNames: [{{ $name }}] }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ toJson $pods }} }
  # A budget that is exceeded also refuses the eviction of a broken pod.
  - { apiGroups: [""], resources: [pods], verbs: [delete], resourceNames: {{ toJson $pods }} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }} }
{{- $uid := dict "fieldRef" (dict "fieldPath" "metadata.labels['batch.kubernetes.io/controller-uid']") }}
{{- range $hooks, $args := dict $before (append $args "--prepare") $after $args }}
{{- $job := dict "args" $args "account" $name "env" (list (dict "name" "JOB_UID" "valueFrom" $uid)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $hooks }}
    # After the check of the settings, because a removal cannot be undone.
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  ttlSecondsAfterFinished: 86400
  {{- include "holdfast.job" (list $ $layout $job) | nindent 2 }}
{{- end }}
{{- end }}
