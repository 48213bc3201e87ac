{{- /*
The one-time bootstrap. This is a plain Job and not a hook, because `helm install --wait` runs post-install hooks only
after the pods are ready. The first upgrade deletes the Job and its token.
*/}}
{{- if include "quorate.bootstraps" . }}
{{- $template := include "quorate.bootstrapPod" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "quorate.bootstrapSecret" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
stringData:
  token: {{ randAlphaNum 48 | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job's template is immutable, and tools that use `helm template` render every revision as an install. */}}
  name: {{ include "quorate.fullname" . | trunc 43 | trimSuffix "-" }}-bootstrap-{{ sha256sum $template | trunc 8 }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  template: {{- $template | nindent 4 }}
{{- end }}
