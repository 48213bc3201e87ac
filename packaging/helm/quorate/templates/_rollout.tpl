{{/*
Whether applying this revision changes the pod template. Takes a list of the root context and the live StatefulSet.
The API server adds defaults to the template, so a checksum is compared. An upgrade may also revert an edit by kubectl.
*/}}
{{- define "quorate.changesPods" -}}
{{- $running := last . -}}
{{- $checksum := dig "metadata" "annotations" "checksum/pod-template" "" $running -}}
{{- if ne $checksum (include "quorate.serverPod" (first .) | sha256sum) -}}true{{- end -}}
{{- range ($running.metadata).managedFields -}}
{{- if and (hasPrefix "kubectl" (toString .manager)) (dig "fieldsV1" "f:spec" "f:template" "f:spec" "" .) -}}true{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The voters' pods that make a rollout unsafe, or nothing. With podManagementPolicy Parallel, Kubernetes replaces pods from
the highest ordinal down, and waits only for those that it has reached. So a pod that is not ready is a risk if a ready
voter has a higher ordinal. An upgrade that would restart no ready voter, such as one for maintenance.pods, holds nothing.
`helm template` sees no pods.
*/}}
{{- define "quorate.rolloutBlockers" -}}
{{- $name := include "quorate.fullname" . -}}
{{- $down := list -}}
{{- $blockers := list -}}
{{- if include "quorate.readsPods" . -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $isObserved := eq (int ($running.metadata).generation) (int ($running.status).observedGeneration) -}}
{{- $restartsVoter := or (include "quorate.changesPods" (list . $running)) (not $isObserved) -}}
{{- $lines := ((lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-servers" $name)).data).lines | default "" -}}
{{- range $ordinal := until (int (dig "spec" "replicas" .Values.replicas $running)) -}}
{{- if not (regexMatch (printf "(?m)^server\\.%d=.*:observer" (add1 $ordinal)) $lines) -}}
{{- $pod := printf "%s-%d" $name $ordinal -}}
{{- $found := lookup "v1" "Pod" $.Release.Namespace $pod -}}
{{- $isReady := false -}}
{{- range ($found.status).conditions -}}
{{- if and (eq .type "Ready") (eq .status "True") (not $found.metadata.deletionTimestamp) -}}
{{- $isReady = true -}}
{{- end -}}
{{- end -}}
{{- if $isReady -}}
{{- $blockers = $down -}}
{{- if ne (dig "metadata" "labels" "controller-revision-hash" "" $found) (dig "status" "updateRevision" "" $running) -}}
{{- $restartsVoter = true -}}
{{- end -}}
{{- else -}}
{{- $down = append $down $pod -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $restartsVoter -}}
{{- join ", " $blockers -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
The pods that the StatefulSet has adopted without their backup claim, in ascending order. The controller fails at the
first of them, because it cannot add a volume to a pod, and then neither updates nor recreates later pods.
*/}}
{{- define "quorate.podsWithoutBackupClaim" -}}
{{- $pods := list -}}
{{- if and (include "quorate.hasBackupClaims" .) (include "quorate.readsPods" .) -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- $pod := printf "%s-%d" (include "quorate.fullname" $) $ordinal -}}
{{- with lookup "v1" "Pod" $.Release.Namespace $pod -}}
{{- if not (contains (printf "backups-%s" $pod | quote) (toJson .spec.volumes)) -}}
{{- $pods = append $pods $pod -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- join " " $pods -}}
{{- end -}}

{{/* With rollout.holdWhileDegraded=false, Helm may lack the permission to get pods. */}}
{{- define "quorate.readsPods" -}}
{{- if and .Release.IsUpgrade (ne (toString (.Values.rollout).holdWhileDegraded) "false") -}}true{{- end -}}
{{- end -}}
