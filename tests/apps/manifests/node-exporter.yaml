# Prometheus' node exporter, with the network, the processes and the files of each node.
apiVersion: v1
kind: Service
metadata: {name: node-exporter}
spec: {selector: {app: node-exporter}, ports: [{port: 9100}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter}
spec:
  selector: {matchLabels: {app: node-exporter}}
  template:
    metadata: {labels: {app: node-exporter}}
    spec:
      hostNetwork: true
      hostPID: true
      containers:
        - name: node-exporter
          image: trireme.local/apps:1
          command: [prometheus-node-exporter, --path.rootfs=/host, --collector.disable-defaults, --collector.meminfo, --collector.netdev]
          ports: [{name: metrics, containerPort: 9100}]
          readinessProbe: {httpGet: {path: /, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}
          volumeMounts: [{name: root, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}]
      volumes: [{name: root, hostPath: {path: /}}]
