apiVersion: v1
kind: ServiceAccount
metadata: {name: operator, namespace: {{ .Release.Namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ .Release.Name }}}
rules:
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [{{ .Release.Name }}]
    verbs: [get, update]
  {{- with .Values.apiGroup }}
  - {apiGroups: [apiregistration.k8s.io], resources: [apiservices], resourceNames: [v1beta1.{{ . }}], verbs: [patch]}
  {{- end }}
  {{- toYaml .Values.rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }}}
rules:
  - {apiGroups: [coordination.k8s.io, ""], resources: [leases, secrets], verbs: [get, create, update]}
{{- $bindings := list (list "ClusterRole" .Release.Name "") (list "Role" .Release.Name .Release.Namespace) }}
{{- if .Values.apiGroup }}
{{- $bindings = append $bindings (list "ClusterRole" "system:auth-delegator" "") }}
{{- $bindings = append $bindings (list "Role" "extension-apiserver-authentication-reader" "kube-system") }}
{{- end }}
{{- range $bindings }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ index . 0 }}Binding
metadata: {name: "{{ $.Release.Name }}:{{ index . 1 }}", namespace: "{{ index . 2 }}"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ index . 0 }}, name: "{{ index . 1 }}"}
subjects: [{kind: ServiceAccount, name: operator, namespace: {{ $.Release.Namespace }}}]
{{- end }}
{{- with .Values.editors }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $.Release.Name }}-edit
  labels: {rbac.authorization.k8s.io/aggregate-to-edit: "true"}
rules: {{ toJson . }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata: {name: operator, namespace: {{ .Release.Namespace }}}
spec:
  selector: {app: operator}
  ports: [{name: https, port: 443, targetPort: https}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: operator, namespace: {{ .Release.Namespace }}}
spec:
  replicas: {{ .Values.replicas | default 1 }}
  selector:
    matchLabels: {app: operator}
  template:
    metadata:
      labels: {app: operator}
    spec:
      serviceAccountName: operator
      terminationGracePeriodSeconds: 1
      containers:
        - name: operator
          image: trireme.local/operators:1
          args: [{{ .Release.Name }}, serve]
          ports: [{name: https, containerPort: 8443}]
          readinessProbe:
            tcpSocket: {port: https}
            periodSeconds: 2
          {{- if .Values.certificateByJobs }}
          volumeMounts: [{name: certificate, mountPath: /certificate}]
      volumes:
        - name: certificate
          secret: {secretName: certificate}
          {{- end }}
