{{- /*
Makes the API server refuse the StatefulSet controller's deletion of a ready pod while another pod is not ready. The
controller retries, so the rollout resumes automatically. The policy is evaluated once for each pod, as `params`.
*/}}
{{- if (.Values.rollout).admissionPolicy }}
{{- $name := printf "%s.%s" (include "quorate.fullname" .) .Release.Namespace }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  paramKind:
    apiVersion: v1
    kind: Pod
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ quote .Release.Namespace }}
    objectSelector:
      matchLabels: {{- include "quorate.selector" . | nindent 8 }}
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [DELETE]
  matchConditions:
    # The first name applies with --use-service-account-credentials. Operators can always delete a pod.
    - name: by-the-controller
      expression: >-
        request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
  variables:
    - name: ready
      expression: >-
        [oldObject, params].map(pod, !has(pod.metadata.deletionTimestamp) && has(pod.status.conditions) &&
        pod.status.conditions.exists(it, it.type == 'Ready' && it.status == 'True'))
  validations:
    - expression: "!variables.ready[0] || variables.ready[1] || params.metadata.name == oldObject.metadata.name"
      messageExpression: >-
        'deleting a ready server could cost the quorum: repair ' + params.metadata.name + ', which is not ready'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "quorate.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
  paramRef:
    namespace: {{ quote .Release.Namespace }}
    selector:
      matchLabels: {{- include "quorate.selector" . | nindent 8 }}
    parameterNotFoundAction: Allow
{{- end }}
