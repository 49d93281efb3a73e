# Configuration of a Prometheus that runs in a pod, with the account of rbac.yaml. The jobs have the names that the dashboards and
# rules of kube-prometheus select. docs/METRICS.md tells what to change for a Prometheus outside the cluster, and for Debian's.
global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: apiserver
    scheme: https
    authorization: &token
      credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    tls_config: &tls
      ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
      # The certificate of every server has this name.
      server_name: trireme
    kubernetes_sd_configs: &servers
      - role: endpointslice
        namespaces:
          names: [default]
    relabel_configs: &only_servers
      - source_labels: [__meta_kubernetes_service_name]
        regex: kubernetes
        action: keep

  - job_name: etcd
    metrics_path: /metrics/etcd
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: *servers
    relabel_configs: *only_servers

  - job_name: kube-scheduler
    metrics_path: /metrics/kube-scheduler
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: *servers
    relabel_configs: *only_servers

  - job_name: kube-controller-manager
    metrics_path: /metrics/kube-controller-manager
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: *servers
    relabel_configs: *only_servers

  - job_name: kube-state-metrics
    metrics_path: /metrics/kube-state-metrics
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: *servers
    relabel_configs: *only_servers

  # Nodes open no port. Any server passes the request on over the agent's own connection.
  - job_name: kubelet
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: &nodes
      - role: node
    relabel_configs:
      - target_label: metrics_path
        replacement: /metrics
      - &node_label
        source_labels: [__meta_kubernetes_node_name]
        target_label: node
      - &instance_label
        source_labels: [node]
        target_label: instance
      - &any_server
        target_label: __address__
        replacement: kubernetes.default.svc:443
      - &proxied_path
        source_labels: [node, metrics_path]
        regex: (.+);(.+)
        target_label: __metrics_path__
        replacement: /api/v1/nodes/$1/proxy$2
    # The page has the label `node`, too. The value from the discovery stays, because a node could claim another's name.
    metric_relabel_configs:
      - regex: exported_node
        action: labeldrop

  - job_name: cadvisor
    honor_timestamps: false
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: *nodes
    relabel_configs:
      - target_label: job
        replacement: kubelet
      - target_label: metrics_path
        replacement: /metrics/cadvisor
      - *node_label
      - *instance_label
      - *any_server
      - *proxied_path

  - job_name: kube-proxy
    scheme: https
    authorization: *token
    tls_config: *tls
    kubernetes_sd_configs: *nodes
    relabel_configs:
      - target_label: metrics_path
        replacement: /metrics/kube-proxy
      - *node_label
      - *instance_label
      - *any_server
      - *proxied_path
