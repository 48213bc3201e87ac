{{/* The pod template of the servers. */}}
{{- define "quorate.serverPod" -}}
{{- $needsTmp := true -}}
{{- range .Values.extraVolumeMounts -}}
{{- if eq (clean .mountPath) "/tmp" -}}
{{- $needsTmp = false -}}
{{- end -}}
{{- end -}}
{{- range .Values.extraEnv -}}
{{- if eq (toString .name) "TMPDIR" -}}
{{- $needsTmp = false -}}
{{- end -}}
{{- end -}}
{{- $annotations := include "quorate.strings" .Values.podAnnotations | fromYaml -}}
{{- if $needsTmp -}}
{{- /* Otherwise the emptyDir would keep the Cluster Autoscaler from removing the pod's node. */ -}}
{{- $key := "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" -}}
{{- $_ := set $annotations $key (list (get $annotations $key) "quorate-tmp" | compact | join ",") -}}
{{- end -}}
metadata:
  labels:
    {{- include "quorate.selector" . | nindent 4 }}
    {{- with .Values.podLabels }}
    {{- include "quorate.strings" . | nindent 4 }}
    {{- end }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  # Service links could inject QUORATE_* variables, which the server reads as configuration.
  enableServiceLinks: false
  terminationGracePeriodSeconds: {{ int64 .Values.terminationGracePeriodSeconds }}
  securityContext: {{- include "quorate.podSecurity" . | nindent 4 }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: quorate
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [quorate, container]
      env:
        - name: ZOO_DATA_DIR
          value: /data
        # Running servers reload this file, so scaling restarts no pod.
        - name: ZOO_SERVERS
          value: "@/servers/lines"
        - name: ZOO_CFG_EXTRA
          value: {{ include "quorate.config" . | quote }}
        - name: QUORATE_BOOTSTRAP_TOKEN_FILE
          value: /bootstrap/token
        - name: QUORATE_MAINTENANCE_FILE
          value: /servers/maintenance
        {{- if ne (include "quorate.hasPlainPort" .) "true" }}
        # For client commands in `kubectl exec`. Through the Service, each of their connections would reach another pod.
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: QUORATE_SERVER
          value: $(POD_NAME).{{ include "quorate.headless" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:2281
        - name: QUORATE_CA
          value: /tls/ca.crt
        - name: QUORATE_CERT
          value: /tls/tls.crt
        - name: QUORATE_KEY
          value: /tls/tls.key
        {{- end }}
        {{- if .Values.superDigest.secretName }}
        - name: QUORATE_SUPER_DIGEST
          valueFrom:
            secretKeyRef:
              name: {{ quote .Values.superDigest.secretName }}
              key: {{ quote .Values.superDigest.key }}
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- include "quorate.extraEnv" . | nindent 8 }}
        {{- end }}
      ports:
        {{- if include "quorate.hasPlainPort" . | eq "true" }}
        - name: client
          containerPort: 2181
        {{- end }}
        {{- if .Values.tls.clients }}
        - name: client-tls
          containerPort: 2281
        {{- end }}
        {{- if (.Values.etcd).enabled }}
        - name: etcd
          containerPort: 2379
        {{- end }}
        - name: server
          containerPort: 2888
        - name: admin
          containerPort: 8080
        {{- if .Values.metrics.enabled }}
        - name: metrics
          containerPort: 7000
        {{- end }}
      # Replaying a long log can delay startup.
      startupProbe:
        httpGet:
          path: /livez
          {{- include "quorate.probePort" . | nindent 10 }}
        periodSeconds: 2
        failureThreshold: 1800
      livenessProbe:
        httpGet:
          path: /livez
          {{- include "quorate.probePort" . | nindent 10 }}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet:
          # A server serves clients while it catches up, but a rolling update must wait until it votes.
          path: /readyz?voting
          {{- include "quorate.probePort" . | nindent 10 }}
        periodSeconds: 2
        timeoutSeconds: 5
      lifecycle:
        preStop:
          exec:
            command: [quorate, drain, --force, /data]
      securityContext: {{- include "quorate.containerSecurity" . | nindent 8 }}
      {{- $resources := deepCopy (.Values.resources | default dict) }}
      {{- if and .Values.defaultMemoryLimit (eq (toString ($resources.requests).memory) "512Mi") }}
      {{- $resources = merge $resources (dict "limits" (dict "memory" .Values.defaultMemoryLimit)) }}
      {{- end }}
      {{- with $resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: data
          mountPath: /data
        - name: servers
          mountPath: /servers
          readOnly: true
        - name: bootstrap
          mountPath: /bootstrap
          readOnly: true
        {{- if include "quorate.usesTls" . }}
        - name: tls
          mountPath: /tls
          readOnly: true
        {{- end }}
        {{- if (.Values.backup).enabled }}
        - name: backups
          mountPath: /backups
        {{- end }}
        {{- if $needsTmp }}
        - name: quorate-tmp
          mountPath: /tmp
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if ne .Values.antiAffinity "none" }}
  affinity:
    podAntiAffinity:
      {{- if eq .Values.antiAffinity "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "quorate.selector" . | nindent 14 }}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- include "quorate.selector" . | nindent 16 }}
      {{- end }}
  {{- end }}
  {{- with .Values.topologySpreadConstraints }}
  topologySpreadConstraints: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- include "quorate.strings" . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  volumes:
    - name: servers
      configMap:
        name: {{ include "quorate.fullname" . }}-servers
    # The Secret exists only until the first upgrade. It is optional, so that its removal restarts no pod.
    - name: bootstrap
      secret:
        secretName: {{ include "quorate.bootstrapSecret" . }}
        optional: true
        defaultMode: 0440
    {{- if include "quorate.usesTls" . }}
    - name: tls
      secret:
        secretName: {{ include "quorate.tlsSecret" . }}
        defaultMode: 0440
    {{- end }}
    {{- if not .Values.persistence.enabled }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- if and (.Values.backup).enabled .Values.backup.existingClaim }}
    - name: backups
      persistentVolumeClaim:
        claimName: {{ quote .Values.backup.existingClaim }}
    {{- end }}
    {{- if $needsTmp }}
    # For the values of a large undo, which on the data volume could displace the history that the undo needs.
    # It has no sizeLimit, because exceeding one evicts the pod.
    - name: quorate-tmp
      emptyDir: {}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
