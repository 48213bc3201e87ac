# Changes to this ConfigMap reach running pods within about a minute.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . }}-servers
  labels: {{- include "quorate.labels" . | nindent 4 }}
data:
  lines: |
    {{- include "quorate.servers" . | replace " " "\n" | nindent 4 }}
