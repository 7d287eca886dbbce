{{- $layout := include "holdfast.layout" . | fromJson -}}
# Gives each pod its name. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 7100 }
    - { name: admin, port: 7200 }
    - { name: peer, port: 7300 }
---
# One address for clients that take only one. It leads to a node of this region that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
  {{- with .Values.serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    - { name: client, port: 7100 }
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "holdfast.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7100 }, { port: 7200 }, { port: 7300 }]
      from:
        - podSelector:
            matchLabels: {{- include "holdfast.selector" . | nindent 14 }}
        {{- range omit .Values.regions $layout.region }}
        {{- range .networks }}
        - ipBlock: { cidr: {{ quote . }} }
        {{- end }}
        {{- end }}
    - ports: [{ port: 7200 }]
      from:
        - podSelector:
            matchLabels: {{- include "holdfast.jobSelector" . | nindent 14 }}
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- range $who, $port := dict "clients" 7100 "operators" 7200 "metrics" 7400 }}
    {{- with get $.Values.networkPolicy $who }}
    - ports: [{ port: {{ $port }} }]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- end }}
{{- end }}
