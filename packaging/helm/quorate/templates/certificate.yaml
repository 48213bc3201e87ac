{{- if and (include "quorate.usesTls" .) (not .Values.tls.secretName) }}
{{- $service := include "quorate.fullname" . }}
{{- $headless := include "quorate.headless" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $service }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  secretName: {{ include "quorate.tlsSecret" . }}
  commonName: {{ $service }}
  dnsNames:
    - {{ $service }}
    - {{ $service }}.{{ .Release.Namespace }}
    - {{ $service }}.{{ .Release.Namespace }}.svc
    - {{ $service }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
    - {{ $headless }}
    - {{ $headless }}.{{ .Release.Namespace }}
    - {{ $headless }}.{{ .Release.Namespace }}.svc
    - {{ $headless }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
    - "*.{{ $headless }}.{{ .Release.Namespace }}.svc"
    - "*.{{ $headless }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}"
  # Each server also connects to its peers as a TLS client.
  usages: [digital signature, key encipherment, server auth, client auth]
  privateKey:
    rotationPolicy: Always
    encoding: PKCS8
  issuerRef: {{- toYaml (required "TLS needs a certificate: set tls.issuerRef.name to a cert-manager issuer, or tls.secretName to an existing Secret" (and .Values.tls.issuerRef.name .Values.tls.issuerRef)) | nindent 4 }}
{{- end }}
