# memcached as a StatefulSet without claims, whose pods can move to other nodes.
apiVersion: v1
kind: Service
metadata: {name: memcached}
spec: {selector: {app: memcached}, ports: [{port: 11211}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: memcached}
spec:
  serviceName: memcached
  replicas: 2
  selector: {matchLabels: {app: memcached}}
  template:
    metadata: {labels: {app: memcached}}
    spec:
      topologySpreadConstraints:
        - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: memcached}}}
      containers:
        - name: memcached
          image: trireme.local/apps:1
          command: [memcached, --memory-limit=16, --threads=1]
          readinessProbe: {tcpSocket: {port: 11211}, periodSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {limits: {cpu: 100m, memory: 64Mi}}
