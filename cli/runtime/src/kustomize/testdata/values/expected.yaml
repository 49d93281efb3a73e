apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    only: metadata
    tier: front
  name: web
spec:
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
        tier: front
    spec:
      containers:
      - env:
        - name: PORT
          value: "80"
        - name: URL
          value: http://web/x
        name: main
      - env:
        - name: URL
          value: http://web/y
        name: side
---
apiVersion: v1
kind: Service
metadata:
  labels:
    only: metadata
    tier: front
  name: web
spec:
  ports:
  - port: 80
---
apiVersion: example.com/v1
kind: Thing
metadata:
  annotations:
    example.com/service: web
  labels:
    only: metadata
    tier: front
  name: one
spec:
  more:
    labels:
      only: metadata
---
apiVersion: example.com/v1
kind: Thing
metadata:
  labels:
    only: metadata
    tier: front
  name: other
spec:
  more:
    labels:
      only: metadata
