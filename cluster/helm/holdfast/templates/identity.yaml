{{- $layout := include "holdfast.layout" . | fromJson -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if .Values.tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec:
  secretName: {{ .Release.Name }}-tls
  issuerRef: {{- toYaml .Values.tls.issuerRef | nindent 4 }}
  # This leaves weeks to fix a failed renewal before the nodes raise an alarm.
  duration: 2160h
  renewBefore: 1080h
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - "*.{{ $layout.domain }}"
    - {{ .Release.Name }}.{{ .Release.Namespace }}.svc
    - {{ dig "tls" "peer_name" "node.holdfast.internal" .Values.config | quote }}
{{- end }}
