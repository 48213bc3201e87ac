# Headless Service for peers and clients: its name resolves to every pod, and each pod has its own, even while it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.headless" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- if include "quorate.hasPlainPort" . | eq "true" }}
    - name: client
      port: 2181
    {{- end }}
    {{- if .Values.tls.clients }}
    - name: client-tls
      port: 2281
    {{- end }}
    - name: server
      port: 2888
---
# Client Service: routes to ready pods only.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- include "quorate.strings" . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- if include "quorate.hasPlainPort" . | eq "true" }}
    - name: client
      port: 2181
      targetPort: client
    {{- end }}
    {{- if .Values.tls.clients }}
    - name: client-tls
      port: 2281
      targetPort: client-tls
    {{- end }}
    {{- if (.Values.etcd).enabled }}
    - name: etcd
      port: 2379
      targetPort: etcd
    {{- end }}
{{- if .Values.metrics.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . }}-metrics
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - name: metrics
      port: 7000
      targetPort: metrics
{{- end }}
