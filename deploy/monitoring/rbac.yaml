# Lets Prometheus find the servers and nodes, and read their metrics. It cannot read Secrets or the logs of pods.
# The account has the name that kube-prometheus uses. If yours has another, change it here.
apiVersion: v1
kind: Namespace
metadata:
  name: monitoring
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: prometheus-k8s
  namespace: monitoring
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: trireme-metrics
rules:
  - nonResourceURLs: [/metrics, /metrics/*]
    verbs: [get]
  - apiGroups: [""]
    resources: [nodes/metrics]
    verbs: [get]
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: trireme-metrics
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: trireme-metrics
subjects:
  - kind: ServiceAccount
    name: prometheus-k8s
    namespace: monitoring
---
# The servers are the endpoints of the service `kubernetes`. Prometheus does not look at endpoints without their services and pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: trireme-metrics
  namespace: default
rules:
  - apiGroups: [""]
    resources: [services, pods]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: trireme-metrics
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: trireme-metrics
subjects:
  - kind: ServiceAccount
    name: prometheus-k8s
    namespace: monitoring
