{{- /*
A StatefulSet gives its claims the label app.kubernetes.io/instance. If Argo CD tracks resources by
that label, it deletes the claims as soon as their StatefulSet is gone. An annotation prevents that.

A job adds the annotation, because the claim template of an existing StatefulSet cannot change.
Claims as manifests would conflict with enlarged ones, and `kubectl delete` would delete them.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- /* With this hook, a sync would wait for the whole restore. The sync before it has run the job. */}}
{{- if not (or (include "holdfast.helmRunsHooks" .) $layout.fill (eq (toString .Values.protectClaims) "false")) }}
{{- $name := printf "%s-claims" .Release.Name }}
{{- $claims := list }}
{{- range $layout.local }}{{ $claims = append $claims .claim }}{{ end }}
{{- $labels := include "holdfast.labels" . | fromYaml }}
{{- $hook := include "holdfast.syncHook" . | fromYaml }}
{{- /* `helm template --no-hooks` leaves these objects out. */}}
{{- $_ := set $hook "helm.sh/hook" "post-install,post-upgrade" }}
{{- $_ := set $hook "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := dict "name" $name "labels" $labels "annotations" $hook | toYaml | nindent 2 }}
{{- /* A stopped StatefulSet creates no claims. */}}
{{- $args := prepend $claims (ternary "0" "120" $layout.stopped) }}
{{- $job := dict "script" (.Files.Get "scripts/protect-claims.sh") "args" $args "account" $name "retries" 2 }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata }}
rules:
  - { apiGroups: [""], resources: [persistentvolumeclaims], verbs: [patch], resourceNames: {{ toJson $claims }} }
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
metadata: {{- $metadata }}
spec: {{- include "holdfast.standaloneJob" (list . $layout $job) | nindent 2 }}
{{- end }}
