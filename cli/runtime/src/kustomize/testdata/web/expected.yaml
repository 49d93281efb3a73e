apiVersion: v1
data:
  html: <a&b>
  k: v
  q: quoted
kind: ConfigMap
metadata:
  annotations:
    note: "1"
  labels:
    team: x
  name: p-settings-s-k695bhm7hh
  namespace: shop
---
apiVersion: v1
data:
  token: czNjcmV0
kind: Secret
metadata:
  annotations:
    note: "1"
  labels:
    team: x
  name: p-keys-s-92d4dk7bd9
  namespace: shop
type: Opaque
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    note: "1"
  labels:
    team: x
  name: p-web-s
  namespace: shop
spec:
  ports:
  - port: 80
  selector:
    team: x
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    note: "1"
  labels:
    team: x
  name: p-web-s
  namespace: shop
spec:
  replicas: 3
  selector:
    matchLabels:
      app: web
      team: x
  template:
    metadata:
      annotations:
        note: "1"
      labels:
        app: web
        team: x
    spec:
      containers:
      - image: c
        name: c
      - args:
        - x
        - "y"
        env:
        - name: C
          value: "3"
        - name: B
          value: "9"
        - name: A
          value: "1"
        image: nginx:9
        name: a
        ports:
        - containerPort: 81
        - containerPort: 80
        - containerPort: 80
          protocol: UDP
      - image: bb@sha256:abc
        name: b
      volumes:
      - configMap:
          name: p-settings-s-k695bhm7hh
        name: s
---
apiVersion: example.com/v1
kind: Thing
metadata:
  annotations:
    note: "1"
  labels:
    team: x
  name: p-t-s
  namespace: shop
spec:
  items:
  - name: "n"
  ref: settings
