{{- /* One Job makes the certificate before the installation. Another one writes it to the configurations afterwards. */}}
{{- if .Values.certificateByJobs }}
{{- $annotations := dict "helm.sh/hook" "pre-install,post-install" "helm.sh/hook-delete-policy" "hook-succeeded" | toJson }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: certificate, namespace: {{ .Release.Namespace }}, annotations: {{ $annotations }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ .Release.Name }}-certificate, annotations: {{ $annotations }}}
rules:
  - apiGroups: ["", admissionregistration.k8s.io, apiregistration.k8s.io]
    resources: [secrets, mutatingwebhookconfigurations, validatingwebhookconfigurations, apiservices]
    verbs: [get, create, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ .Release.Name }}-certificate, annotations: {{ $annotations }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ .Release.Name }}-certificate}
subjects: [{kind: ServiceAccount, name: certificate, namespace: {{ .Release.Namespace }}}]
{{- range $command, $hook := dict "certify" "pre-install" "inject" "post-install" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $command }}
  namespace: {{ $.Release.Namespace }}
  annotations: {helm.sh/hook: {{ $hook }}, helm.sh/hook-weight: "1", helm.sh/hook-delete-policy: hook-succeeded}
spec:
  template:
    spec:
      serviceAccountName: certificate
      restartPolicy: OnFailure
      containers:
        - {name: job, image: "trireme.local/operators:1", args: [{{ $.Release.Name }}, {{ $command }}]}
{{- end }}
{{- end }}
