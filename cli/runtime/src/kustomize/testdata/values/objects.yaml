apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: main
        env: [{name: PORT, value: "1"}, {name: URL, value: "http://host/x"}]
      - name: side
        env: [{name: URL, value: "http://host/y"}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {ports: [{port: 80}]}
---
apiVersion: example.com/v1
kind: Thing
metadata: {name: one}
---
apiVersion: example.com/v1
kind: Thing
metadata: {name: other}
