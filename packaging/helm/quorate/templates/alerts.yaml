{{- /* The supplied alerts, restricted to this release. The Prometheus Operator names the job after the Service. */}}
{{- if (.Values.metrics.prometheusRule).enabled }}
{{- if not (and .Values.metrics.enabled .Values.metrics.serviceMonitor.enabled) }}
{{- fail "metrics.prometheusRule.enabled needs metrics: set metrics.enabled=true and metrics.serviceMonitor.enabled=true" }}
{{- end }}
{{- $selector := printf "namespace=%q,job=\"%s-metrics\"" .Release.Namespace (include "quorate.fullname" .) }}
{{- $spec := regexReplaceAllLiteral "job=~\"[^\"]*\"" (.Files.Get "alerts.yml") $selector | fromYaml }}
{{- range $group := $spec.groups }}
{{- range $rule := $group.rules }}
{{- if eq $rule.alert "ZookeeperNoLeader" }}
{{- /* Unlike a host, a pod that cannot be scheduled is not even a target that is down. */}}
{{- $_ := set $rule "expr" (printf "%s or absent(quorum_size{%s})" $rule.expr $selector) }}
{{- else if and (eq $rule.alert "QuorateBackupOverdue") ($.Values.backup).enabled }}
{{- /* prometheusrule.yaml has this alert. */}}
{{- $_ := set $group "rules" (without $group.rules $rule) }}
{{- end }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quorate.fullname" . }}-alerts
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- include "quorate.strings" . | nindent 4 }}
    {{- end }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}
