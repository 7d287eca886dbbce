{{- /*
Runs `holdfast cluster roll-out` twice: before Helm changes anything, to remove the members whose
pods will go, and afterwards, to replace pods. Its rights are hooks too, and so exist only while
Helm waits. But a Helm that is killed leaves them, and so does a time-out before Helm 3.19. The job
therefore has a deadline of its own.

Both runs are the same Job. Each thus ends the one before it, and no name occurs twice, which
kustomize and Argo CD cannot handle. A ConfigMap that exists only during the first run gives that
run the option --prepare.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- if $layout.rollsOut }}
{{- $name := printf "%s-rollout" .Release.Name }}
{{- $wait := .Values.rollout.wait | default "10m" }}
{{- $args := list "cluster" "roll-out" "--release" .Release.Name "--job" "$(JOB_UID)" "--expect-cluster" .Values.clusterId "--wait" $wait }}
{{- $pods := list }}
{{- range $layout.nodes }}
  {{- $pod := splitList "." .host | first }}
  {{- $args = append $args (printf "--%s=%s" (ternary "voters" "others" (eq .role "voter")) $pod) }}
  {{- if eq .region $layout.region }}{{ $pods = append $pods $pod }}{{ end }}
{{- end }}
{{- /*
A chart cannot see Helm's --timeout, so the deadline must outlast a rollout that makes progress.
That has a step for each pod, one for the job's start, and one for the last pod's return. A step
waits, and then gets five minutes for its calls. Removals are quick, and need no steps of their own.
The upper limit keeps a huge wait from overflowing in Kubernetes.
*/}}
{{- $waitSeconds := include "holdfast.seconds" $wait }}
{{- $deadlineSeconds := mul (add (len $pods) 2) (add $waitSeconds 300) | min 2147483647 }}
{{- $hooks := "post-upgrade,post-rollback" }}
{{- /* Otherwise the bootstrap waits for another region, or for a command. */}}
{{- if and .Values.init (eq (len .Values.regions) 1) }}{{ $hooks = printf "post-install,%s" $hooks }}{{ end }}
{{- $labels := include "holdfast.labels" . | fromYaml }}
{{- $uid := dict "fieldRef" (dict "fieldPath" "metadata.labels['batch.kubernetes.io/controller-uid']") }}
{{- $job := dict "args" $args "account" $name "env" (list (dict "name" "JOB_UID" "valueFrom" $uid)) }}
{{- /* Argo CD gets no first run, because it would make one before the first installation, too. */}}
{{- if include "holdfast.helmRunsHooks" . }}
{{- $hooks = printf "pre-upgrade,pre-rollback,%s" $hooks }}
{{- /* No group has a dot in its name. */}}
{{- $preparing := printf "%s.preparing" .Release.Name }}
{{- $option := dict "configMapKeyRef" (dict "name" $preparing "key" "option" "optional" true) }}
{{- $_ := set $job "env" (append $job.env (dict "name" "ROLLOUT_OPTION" "valueFrom" $option)) }}
{{- $_ := set $job "script" `exec "$0" "$@" $ROLLOUT_OPTION` }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $preparing }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations:
    # With pre-install, this hook deletes a copy that an interrupted Helm has left.
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
data:
  option: --prepare
{{- end }}
{{- $hook := dict "helm.sh/hook" $hooks "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- $metadata := dict "name" $name "labels" $labels "annotations" (include "holdfast.syncHook" . | fromYaml | merge $hook) | toYaml | nindent 2 }}
---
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
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
  annotations: {{- include "holdfast.syncHook" . | nindent 4 }}
    helm.sh/hook: {{ $hooks }}
    # After the check of the settings, because a removal cannot be undone.
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  activeDeadlineSeconds: {{ $deadlineSeconds }}
  ttlSecondsAfterFinished: 86400
  {{- include "holdfast.job" (list . $layout $job) | nindent 2 }}
{{- end }}
