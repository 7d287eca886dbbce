{{- /*
Founds the cluster, at the installation only. This is no post-install hook: `helm install --wait`
would run that once the pods are ready, and they become ready only through it.
*/ -}}
{{- $layout := include "holdfast.layout" . | fromJson }}
{{- $founders := list }}
{{- range $layout.local }}
  {{- if eq .role "voter" }}{{ $founders = append $founders (printf "%s:7200" .host) }}{{ end }}
{{- end }}
{{- if and .Release.IsInstall .Values.init $founders (not $layout.stopped) }}
{{- with (include "holdfast.changes" (list . $layout) | fromJson).strayClaims }}
  {{- fail (printf "an earlier installation has left claims that no group uses (%s), so this one might found a second cluster: use its groups, or set init=false" (join ", " .)) }}
{{- end }}
{{- $args := list "cluster" "init" "--wait" "1h" "--admin-endpoints" (join "," $founders) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-init
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec: {{- include "holdfast.job" (list . $layout (dict "args" $args "retries" 3)) | nindent 2 }}
{{- end }}
