{{- if .Values.networkPolicy.enabled }}
{{- /* A rule with an empty `from` would admit everybody, so empty lists get no rule. */}}
{{- $scrapers := ternary .Values.monitoring.scrapers list .Values.monitoring.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "trimast.metadata" (list . (printf "%s-masters" .Release.Name)) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "trimast.masters" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "trimast.masters" . | nindent 14 }}
      ports: [{port: http}, {port: grpc}, {port: raft}]
    - from:
        - podSelector:
            matchLabels: {{- include "trimast.agents" . | nindent 14 }}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports: [{port: http}, {port: grpc}]
    {{- with $scrapers }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{port: http}]
    {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "trimast.metadata" (list . (printf "%s-agents" .Release.Name)) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "trimast.agents" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The tasks of a distributed job connect to each other on any port.
    - from:
        - podSelector:
            matchLabels: {{- include "trimast.agents" . | nindent 14 }}
    # Clients read sandboxes, and reach services at the ports of tasks.
    - from:
        - podSelector:
            matchLabels: {{- include "trimast.masters" . | nindent 14 }}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports: [{port: http}, {port: 31000, endPort: 32000}]
    {{- with $scrapers }}
    - from: {{- toYaml . | nindent 8 }}
      ports: [{port: http}]
    {{- end }}
{{- end }}
