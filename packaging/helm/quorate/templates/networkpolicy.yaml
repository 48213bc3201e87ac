{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.fullname" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
    - ports:
        {{- if include "quorate.hasPlainPort" . | eq "true" }}
        - port: client
        {{- end }}
        {{- if .Values.tls.clients }}
        - port: client-tls
        {{- end }}
        {{- if (.Values.etcd).enabled }}
        - port: etcd
        {{- end }}
        - port: admin
        {{- if .Values.metrics.enabled }}
        - port: metrics
        {{- end }}
{{- end }}
