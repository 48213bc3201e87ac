{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quorate.fullname" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  # Evict one pod at a time, even with five servers, so that an unplanned failure can still be tolerated.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
{{- end }}
