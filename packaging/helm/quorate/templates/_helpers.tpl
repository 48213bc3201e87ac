{{/* The name of everything; at most 52 characters, as a pod's name gets an ordinal and a hash. */}}
{{- define "quorate.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* What never changes, to find the pods by. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* A version as a label's value, which cannot contain the + that Flux adds, or exceed 63 characters. */}}
{{- define "quorate.labelValue" -}}
{{ . | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ include "quorate.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "quorate.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end -}}

{{- define "quorate.headless" -}}
{{ include "quorate.fullname" . }}-headless
{{- end -}}

{{/* Whether clients may do without TLS. */}}
{{- define "quorate.hasPlainPort" -}}
{{- or .Values.tls.keepPlainPort (not .Values.tls.clients) -}}
{{- end -}}

{{/* The DNS name of a server's pod. Takes a list of the root context and the pod's ordinal. */}}
{{- define "quorate.host" -}}
{{- $root := first . -}}
{{- printf "%s-%d.%s.%s.svc.%s" (include "quorate.fullname" $root) (last .) (include "quorate.headless" $root) $root.Release.Namespace $root.Values.clusterDomain -}}
{{- end -}}

{{/* The server.N lines. N is the pod's ordinal and one. */}}
{{- define "quorate.servers" -}}
{{- $replicas := int .Values.replicas -}}
{{- $voters := int (default $replicas .Values.voters) -}}
{{- $client := ternary ";2181" "" (include "quorate.hasPlainPort" . | eq "true") -}}
{{- $lines := list -}}
{{- range $ordinal := until $replicas -}}
{{- $host := include "quorate.host" (list $ $ordinal) -}}
{{- $role := ternary "" ":observer" (lt $ordinal $voters) -}}
{{- $lines = append $lines (printf "server.%d=%s:2888:3888%s%s" (add1 $ordinal) $host $role $client) -}}
{{- end -}}
{{- join " " $lines -}}
{{- end -}}

{{- define "quorate.tlsSecret" -}}
{{- if .Values.tls.secretName -}}
{{ .Values.tls.secretName }}
{{- else -}}
{{ include "quorate.fullname" . }}-tls
{{- end -}}
{{- end -}}

{{/*
A scalar as text. Takes a list of its name, for errors, and its value. Helm reads the numbers of a values file as
floats: toString would write 1000000 as 1e+06, and integers from 2^53 may already have been rounded.
*/}}
{{- define "quorate.text" -}}
{{- $value := last . -}}
{{- if not (kindIs "float64" $value) -}}
{{- toString $value -}}
{{- else if or (ge $value 9007199254740992.0) (le $value -9007199254740992.0) -}}
{{- fail (printf "%s is too large for Helm to read exactly: put the number in quotes" (first .)) -}}
{{- else -}}
{{- toJson $value -}}
{{- end -}}
{{- end -}}

{{/*
Copies a map into another, and joins nested keys with dots: `--set config.a.b=1` gives {a: {b: 1}} for the key a.b.
Takes a list of the target, a prefix for the keys, and the source.
*/}}
{{- define "quorate.flatten" -}}
{{- $target := first . -}}
{{- range $name, $value := last . -}}
{{- $key := print (index $ 1) $name -}}
{{- if kindIs "map" $value -}}
{{- include "quorate.flatten" (list $target (print $key ".") $value) -}}
{{- else if and (hasKey $target $key) (ne (toJson (get $target $key)) (toJson $value)) -}}
{{- fail (printf "%s has two values, under a dotted key and under nested keys: use the form that `helm get values` shows; with --set, the dotted key is '%s'" $key (replace "." "\\." $key)) -}}
{{- else -}}
{{- $_ := set $target $key $value -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A map as YAML with string values, which Kubernetes requires of labels, annotations and node selectors. */}}
{{- define "quorate.strings" -}}
{{- $strings := dict -}}
{{- include "quorate.flatten" (list $strings "" .) -}}
{{- range $key, $value := $strings -}}
{{- $_ := set $strings $key (ternary $value (include "quorate.text" (list $key $value)) (kindIs "invalid" $value)) -}}
{{- end -}}
{{- toYaml $strings -}}
{{- end -}}

{{/* extraEnv as YAML, with each value as a string. */}}
{{- define "quorate.extraEnv" -}}
{{- $entries := deepCopy . -}}
{{- range $entry := $entries -}}
{{- if not (kindIs "invalid" $entry.value) -}}
{{- $_ := set $entry "value" (include "quorate.text" (list (printf "extraEnv %s" $entry.name) $entry.value)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $entries -}}
{{- end -}}

{{/* Whatever else would be in zoo.cfg, as key=value with spaces between them. What people set comes last, and counts. */}}
{{- define "quorate.config" -}}
{{- /* One server alone has to be reachable for those that join it. */ -}}
{{- $config := dict "quorumListenOnAllIPs" "true" "standaloneEnabled" "false" -}}
{{- /* A pod with an empty volume only joins; see bootstrap.yaml. */ -}}
{{- $_ := set $config "db.autocreate" "false" -}}
{{- if (.Values.etcd).enabled -}}
{{- $_ := set $config "etcdPort" "2379" -}}
{{- $_ := set $config "etcd.tls" (toString .Values.tls.clients) -}}
{{- end -}}
{{- if .Values.metrics.enabled -}}
{{- $_ := set $config "metricsProvider.className" "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider" -}}
{{- $_ := set $config "metricsProvider.httpHost" "0.0.0.0" -}}
{{- $_ := set $config (ternary "metricsProvider.httpsPort" "metricsProvider.httpPort" (not (empty .Values.tls.metrics))) "7000" -}}
{{- if .Values.tls.metrics -}}
{{- $_ := set $config "metricsProvider.ssl.keyStore.location" "/tls/tls.crt" -}}
{{- $_ := set $config "metricsProvider.ssl.need.client.auth" (toString (not (empty .Values.tls.metricsClientAuth))) -}}
{{- if .Values.tls.metricsClientAuth -}}
{{- $_ := set $config "metricsProvider.ssl.trustStore.location" "/tls/ca.crt" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and .Values.tls.metricsClientAuth (not .Values.tls.metrics) -}}
{{- fail "tls.metricsClientAuth needs TLS: set tls.metrics=true" -}}
{{- end -}}
{{- if .Values.tls.admin -}}
{{- $_ := set $config "admin.forceHttps" "true" -}}
{{- $_ := set $config "admin.needClientAuth" (toString (not (empty .Values.tls.adminClientAuth))) -}}
{{- if not (or .Values.tls.servers .Values.tls.serversMayBePlain) -}}
{{- $_ := set $config "ssl.keyStore.location" "/tls/tls.crt" -}}
{{- $_ := set $config "ssl.trustStore.location" "/tls/ca.crt" -}}
{{- end -}}
{{- else if .Values.tls.adminClientAuth -}}
{{- fail "tls.adminClientAuth needs TLS: set tls.admin=true" -}}
{{- end -}}
{{- if (.Values.backup).enabled -}}
{{- $_ := set $config "quorate.backupDir" "/backups" -}}
{{- $_ := set $config "quorate.backupIntervalMs" (toString (mul (int64 (default 86400 .Values.backup.intervalSeconds)) 1000)) -}}
{{- $_ := set $config "quorate.backupsKept" (toString (int64 (default 7 .Values.backup.kept))) -}}
{{- end -}}
{{- if .Values.tls.clients -}}
{{- $_ := set $config "secureClientPort" "2281" -}}
{{- if .Values.tls.keepPlainPort -}}
{{- /* Curator replaces its connect string with the ports in /zookeeper/config, and then speaks TLS to port 2181. */ -}}
{{- $_ := set $config "client.portUnification" "true" -}}
{{- end -}}
{{- $_ := set $config "ssl.keyStore.location" "/tls/tls.crt" -}}
{{- $_ := set $config "ssl.trustStore.location" "/tls/ca.crt" -}}
{{- $_ := set $config "ssl.clientAuth" .Values.tls.clientAuth -}}
{{- end -}}
{{- if or .Values.tls.servers .Values.tls.serversMayBePlain -}}
{{- $_ := set $config "sslQuorum" (toString .Values.tls.servers) -}}
{{- $_ := set $config "portUnification" (toString .Values.tls.serversMayBePlain) -}}
{{- $_ := set $config "ssl.quorum.keyStore.location" "/tls/tls.crt" -}}
{{- $_ := set $config "ssl.quorum.trustStore.location" "/tls/ca.crt" -}}
{{- end -}}
{{- with (.Values.placement).zones -}}
{{- $_ := set $config "quorate.zone" (include "quorate.byServer" .) -}}
{{- end -}}
{{- with (.Values.placement).leaderPriorities -}}
{{- $_ := set $config "quorate.leaderPriority" (include "quorate.byServer" .) -}}
{{- end -}}
{{- $given := dict -}}
{{- include "quorate.flatten" (list $given "" .Values.config) -}}
{{- range $key, $value := $given -}}
{{- if hasPrefix "server." $key -}}
{{- fail (printf "config.%s cannot be set, because the chart lists the servers: set replicas and voters" $key) -}}
{{- end -}}
{{- $_ := set $config $key (include "quorate.text" (list (printf "config.%s" $key) $value)) -}}
{{- end -}}
{{- $entries := list -}}
{{- range $key, $value := $config -}}
{{- $entries = append $entries (printf "%s=%s" $key $value) -}}
{{- end -}}
{{- join " " $entries -}}
{{- end -}}

{{/* A list with one value for each pod, as ID:VALUE,ID:VALUE. */}}
{{- define "quorate.byServer" -}}
{{- $entries := list -}}
{{- range $ordinal, $value := . -}}
{{- $entries = append $entries (printf "%d:%v" (add1 $ordinal) $value) -}}
{{- end -}}
{{- join "," $entries -}}
{{- end -}}

{{- define "quorate.usesTls" -}}
{{- if or .Values.tls.clients .Values.tls.servers .Values.tls.serversMayBePlain .Values.tls.admin .Values.tls.metrics -}}true{{- end -}}
{{- end -}}

{{/*
Whether this revision has the bootstrap Job. An upgrade that first enables an optional dependency counts as its install.
A retained claim shows that there was an ensemble, even if it had another fullnameOverride or its disks are now empty.
*/}}
{{- define "quorate.bootstraps" -}}
{{- $servers := printf "%s-servers" (include "quorate.fullname" .) -}}
{{- $isNew := .Release.IsInstall -}}
{{- if and .Release.IsUpgrade .Values.enabled (.Values.bootstrap).enabled (not (lookup "v1" "ConfigMap" .Release.Namespace $servers)) -}}
{{- $isNew = true -}}
{{- $selector := include "quorate.selector" . | fromYaml -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if deepEqual $selector (pick (default dict .metadata.labels) "app.kubernetes.io/name" "app.kubernetes.io/instance") -}}
{{- $isNew = false -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $isNew (.Values.bootstrap).enabled -}}true{{- end -}}
{{- end -}}

{{- define "quorate.bootstrapSecret" -}}
{{ include "quorate.fullname" . }}-bootstrap
{{- end -}}

{{/* The pod template of the bootstrap Job. Its name label differs, so that no selector for the servers matches it. */}}
{{- define "quorate.bootstrapPod" -}}
metadata:
  labels:
    app.kubernetes.io/name: {{ default .Chart.Name .Values.nameOverride | trunc 53 }}-bootstrap
    app.kubernetes.io/instance: {{ .Release.Name }}
    {{- with .Values.podLabels }}
    {{- include "quorate.strings" . | nindent 4 }}
    {{- end }}
spec:
  restartPolicy: OnFailure
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext: {{- include "quorate.podSecurity" . | nindent 4 }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    - name: bootstrap
      image: {{ include "quorate.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        - quorate
        - bootstrap
        - --if-needed
        - --wait=3600
        - --token-file=/bootstrap/token
        {{- if .Values.tls.admin }}
        - --ca=/tls/ca.crt
        {{- end }}
        {{- if .Values.tls.adminClientAuth }}
        - --cert=/tls/tls.crt
        - --key=/tls/tls.key
        {{- end }}
        {{- range $ordinal := until (int .Values.replicas) }}
        - http{{ if $.Values.tls.admin }}s{{ end }}://{{ include "quorate.host" (list $ $ordinal) }}:8080
        {{- end }}
      securityContext: {{- include "quorate.containerSecurity" . | nindent 8 }}
      {{- with .Values.bootstrap.resources }}
      resources: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts:
        - name: bootstrap
          mountPath: /bootstrap
          readOnly: true
        {{- if .Values.tls.admin }}
        - name: tls
          mountPath: /tls
          readOnly: true
        {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- include "quorate.strings" . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  volumes:
    - name: bootstrap
      secret:
        secretName: {{ include "quorate.bootstrapSecret" . }}
        defaultMode: 0440
    {{- if .Values.tls.admin }}
    - name: tls
      secret:
        secretName: {{ include "quorate.tlsSecret" . }}
        defaultMode: 0440
        {{- if not .Values.tls.adminClientAuth }}
        items:
          - key: ca.crt
            path: ca.crt
        {{- end }}
    {{- end }}
{{- end -}}

{{/* The IDs of the servers in maintenance. */}}
{{- define "quorate.maintenance" -}}
{{- $ids := list -}}
{{- range (.Values.maintenance).pods -}}
{{- if ge (int .) (int $.Values.replicas) -}}
{{- fail (printf "maintenance.pods lists %d, but pods are numbered from 0 to %d" (int .) (sub (int $.Values.replicas) 1)) -}}
{{- end -}}
{{- $ids = append $ids (add1 (int .)) -}}
{{- end -}}
{{- join " " $ids -}}
{{- end -}}

{{/* Whether each pod has a backup volume of its own. */}}
{{- define "quorate.hasBackupClaims" -}}
{{- if and (.Values.backup).enabled (not .Values.backup.existingClaim) -}}true{{- end -}}
{{- end -}}

{{/* The port of an HTTP probe. A kubelet does not verify the certificate. */}}
{{- define "quorate.probePort" -}}
port: admin
{{- if .Values.tls.admin }}
scheme: HTTPS
{{- end }}
{{- end -}}

{{- define "quorate.image" -}}
{{ .Values.image.repository }}:{{ include "quorate.text" (list "image.tag" (default .Chart.AppVersion .Values.image.tag)) }}
{{- end -}}

{{/* The defaults are not in values.yaml, which `--reuse-values` takes from the earlier chart. */}}
{{- define "quorate.podSecurity" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if not .Values.platformAssignsUser -}}
{{- $context = merge $context (dict "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000) -}}
{{- end -}}
{{- range $key, $value := .Values.podSecurityContext -}}
{{- $_ := set $context $key $value -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "quorate.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}
