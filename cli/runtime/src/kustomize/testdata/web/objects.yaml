apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      volumes: [{name: s, configMap: {name: settings}}]
      containers:
      - name: a
        image: nginx:1.2
        args: [x, y]
        env: [{name: A, value: "1"}, {name: B, value: "2"}]
        ports: [{containerPort: 80}, {containerPort: 80, protocol: UDP}]
      - name: b
        image: "example.com:5000/x/busybox@sha256:abc"
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {ports: [{port: 80}]}
---
apiVersion: example.com/v1
kind: Thing
metadata: {name: t}
spec: {items: [{name: a, v: 1}], ref: settings}
