# Scrape rules for the Prometheus operator, as additions to kube-prometheus. Its ServiceMonitor for the API server works unchanged.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: trireme
  namespace: monitoring
spec:
  namespaceSelector:
    matchNames: [default]
  selector:
    matchLabels:
      component: apiserver
      provider: kubernetes
  endpoints:
    - port: https
      path: /metrics/etcd
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig:
        caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
        serverName: trireme
      relabelings:
        - targetLabel: job
          replacement: etcd
        - regex: namespace|service|endpoint
          action: labeldrop
    - port: https
      path: /metrics/kube-scheduler
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig:
        caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
        serverName: trireme
      relabelings:
        - targetLabel: job
          replacement: kube-scheduler
        - regex: namespace|service|endpoint
          action: labeldrop
    - port: https
      path: /metrics/kube-controller-manager
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig:
        caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
        serverName: trireme
      relabelings:
        - targetLabel: job
          replacement: kube-controller-manager
        - regex: namespace|service|endpoint
          action: labeldrop
    # Remove this one if kube-state-metrics itself runs in the cluster. Both together would double each sum.
    - port: https
      path: /metrics/kube-state-metrics
      scheme: https
      bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
      tlsConfig:
        caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
        serverName: trireme
      relabelings:
        - targetLabel: job
          replacement: kube-state-metrics
        - regex: namespace|service|endpoint
          action: labeldrop
---
# A ScrapeConfig can take its token only from a Secret.
apiVersion: v1
kind: Secret
metadata:
  name: trireme-metrics
  namespace: monitoring
  annotations:
    kubernetes.io/service-account.name: prometheus-k8s
type: kubernetes.io/service-account-token
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: trireme-kubelet
  namespace: monitoring
spec:
  scheme: HTTPS
  honorTimestamps: false
  authorization:
    credentials: {name: trireme-metrics, key: token}
  tlsConfig:
    ca:
      configMap: {name: kube-root-ca.crt, key: ca.crt}
    serverName: trireme
  kubernetesSDConfigs:
    - role: Node
  relabelings:
    - targetLabel: job
      replacement: kubelet
    - targetLabel: metrics_path
      replacement: /metrics
    - sourceLabels: [__meta_kubernetes_node_name]
      targetLabel: node
    - targetLabel: __address__
      replacement: kubernetes.default.svc:443
    - sourceLabels: [node]
      targetLabel: __metrics_path__
      replacement: /api/v1/nodes/$1/proxy/metrics
  metricRelabelings:
    - regex: exported_node
      action: labeldrop
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: trireme-cadvisor
  namespace: monitoring
spec:
  scheme: HTTPS
  honorTimestamps: false
  authorization:
    credentials: {name: trireme-metrics, key: token}
  tlsConfig:
    ca:
      configMap: {name: kube-root-ca.crt, key: ca.crt}
    serverName: trireme
  kubernetesSDConfigs:
    - role: Node
  relabelings:
    - targetLabel: job
      replacement: kubelet
    - targetLabel: metrics_path
      replacement: /metrics/cadvisor
    - sourceLabels: [__meta_kubernetes_node_name]
      targetLabel: node
    - targetLabel: __address__
      replacement: kubernetes.default.svc:443
    - sourceLabels: [node]
      targetLabel: __metrics_path__
      replacement: /api/v1/nodes/$1/proxy/metrics/cadvisor
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: trireme-kube-proxy
  namespace: monitoring
spec:
  scheme: HTTPS
  honorTimestamps: false
  authorization:
    credentials: {name: trireme-metrics, key: token}
  tlsConfig:
    ca:
      configMap: {name: kube-root-ca.crt, key: ca.crt}
    serverName: trireme
  kubernetesSDConfigs:
    - role: Node
  relabelings:
    - targetLabel: job
      replacement: kube-proxy
    - targetLabel: metrics_path
      replacement: /metrics/kube-proxy
    - sourceLabels: [__meta_kubernetes_node_name]
      targetLabel: node
    - targetLabel: __address__
      replacement: kubernetes.default.svc:443
    - sourceLabels: [node]
      targetLabel: __metrics_path__
      replacement: /api/v1/nodes/$1/proxy/metrics/kube-proxy
