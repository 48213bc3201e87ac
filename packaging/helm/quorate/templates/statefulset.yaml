apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "quorate.fullname" . }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    checksum/pod-template: {{ include "quorate.serverPod" . | sha256sum | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "quorate.headless" . }}
  # No pod becomes ready until a quorum is running.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ if include "quorate.rolloutBlockers" . }}OnDelete{{ else }}RollingUpdate{{ end }}
  {{- if .Values.persistence.enabled }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: {{ .Values.persistence.whenScaled }}
  {{- end }}
  selector:
    matchLabels: {{- include "quorate.selector" . | nindent 6 }}
  template: {{- include "quorate.serverPod" . | nindent 4 }}
  {{- if or .Values.persistence.enabled (include "quorate.hasBackupClaims" .) }}
  volumeClaimTemplates:
  {{- end }}
  {{- if .Values.persistence.enabled }}
    - metadata:
        name: data
      spec:
        accessModes: {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}
  {{- if include "quorate.hasBackupClaims" . }}
    - metadata:
        name: backups
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.backup.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ default "8Gi" .Values.backup.size }}
  {{- end }}
