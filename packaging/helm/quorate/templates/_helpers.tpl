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

{{- define "quorate.labels" -}}
{{ include "quorate.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{- define "quorate.headless" -}}
{{ include "quorate.fullname" . }}-headless
{{- end -}}

{{/* Whether clients may do without TLS. */}}
{{- define "quorate.hasPlainPort" -}}
{{- or .Values.tls.keepPlainPort (not .Values.tls.clients) -}}
{{- end -}}

{{/* The server.N lines. N is the pod's ordinal and one. */}}
{{- define "quorate.servers" -}}
{{- $replicas := int .Values.replicas -}}
{{- $voters := int (default $replicas .Values.voters) -}}
{{- $client := ternary ";2181" "" (include "quorate.hasPlainPort" . | eq "true") -}}
{{- $lines := list -}}
{{- range $ordinal := until $replicas -}}
{{- $host := printf "%s-%d.%s.%s.svc.%s" (include "quorate.fullname" $) $ordinal (include "quorate.headless" $) $.Release.Namespace $.Values.clusterDomain -}}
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

{{/* Whatever else would be in zoo.cfg, as key=value with spaces between them. What people set comes last, and counts. */}}
{{- define "quorate.config" -}}
{{- /* One server alone has to be reachable for those that join it. */ -}}
{{- $config := dict "quorumListenOnAllIPs" "true" "standaloneEnabled" "false" -}}
{{- if (.Values.etcd).enabled -}}
{{- $_ := set $config "etcdPort" "2379" -}}
{{- $_ := set $config "etcd.tls" (toString .Values.tls.clients) -}}
{{- end -}}
{{- if .Values.metrics.enabled -}}
{{- $_ := set $config "metricsProvider.className" "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider" -}}
{{- $_ := set $config "metricsProvider.httpHost" "0.0.0.0" -}}
{{- $_ := set $config "metricsProvider.httpPort" "7000" -}}
{{- end -}}
{{- if .Values.tls.clients -}}
{{- $_ := set $config "secureClientPort" "2281" -}}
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
{{- range $key, $value := .Values.config -}}
{{- $_ := set $config $key (toString $value) -}}
{{- end -}}
{{- $entries := list -}}
{{- range $key, $value := $config -}}
{{- $entries = append $entries (printf "%s=%s" $key $value) -}}
{{- end -}}
{{- join " " $entries -}}
{{- end -}}

{{- define "quorate.usesTls" -}}
{{- if or .Values.tls.clients .Values.tls.servers .Values.tls.serversMayBePlain -}}true{{- end -}}
{{- end -}}
