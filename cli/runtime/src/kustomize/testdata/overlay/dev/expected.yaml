apiVersion: v1
kind: Namespace
metadata:
  labels:
    env: dev
  name: dev
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    env: dev
  name: dev-robot
  namespace: dev
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  labels:
    env: dev
  name: dev-reader
  namespace: dev
rules:
- apiGroups:
  - ""
  resourceNames:
  - dev-settings-b649b6gk76
  resources:
  - configmaps
  verbs:
  - get
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  labels:
    env: dev
  name: dev-robots
  namespace: dev
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dev-reader
subjects:
- kind: ServiceAccount
  name: dev-robot
  namespace: dev
---
apiVersion: v1
data:
  A: "1"
  B: '"x=y"'
  C: ""
kind: ConfigMap
metadata:
  annotations:
    made: "yes"
  labels:
    env: dev
    kind: fixed
  name: dev-fixed
  namespace: dev
---
apiVersion: v1
data:
  colour: red
  extra: component
  mode: fast
  notes.txt: |
    a note
    with two lines
  other: |
    a note
    with two lines
kind: ConfigMap
metadata:
  annotations:
    made: "yes"
  labels:
    env: dev
  name: dev-settings-b649b6gk76
  namespace: dev
---
apiVersion: v1
data:
  long.txt: |
    YSBzZWNyZXQgdGhhdCBpcyBzbyBsb25nIHRoYXQgYmFzZTY0IG5lZWRzIG1vcmUgdGhhbi
    BvbmUgbGluZSBvZiBzZXZlbnR5IGNoYXJhY3RlcnMK
kind: Secret
metadata:
  annotations:
    made: "yes"
  labels:
    env: dev
  name: dev-long-27g2c6b8gt
  namespace: dev
type: example.com/key
---
apiVersion: v1
kind: Service
metadata:
  annotations:
    a: b
  labels:
    env: dev
  name: dev-db
  namespace: dev
spec:
  ports:
  - port: 5432
  selector:
    app: db
    env: dev
  type: ClusterIP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app: db
    env: dev
  name: dev-db
  namespace: dev
spec:
  replicas: 2
  selector:
    matchLabels:
      app: db
      env: dev
  serviceName: dev-db
  template:
    metadata:
      labels:
        app: db
        env: dev
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: db
                env: dev
            topologyKey: x
      containers:
      - image: sidecar:1
        name: sidecar
      - args:
        - --fast
        envFrom:
        - configMapRef:
            name: dev-settings-b649b6gk76
        - secretRef:
            name: dev-long-27g2c6b8gt
        - configMapRef:
            name: unknown
        image: db@sha256:24a0c4b4a4c0eb97a1aabb8e29f18e917d05abfe1b7a7c07857230879ce7d3d3
        name: db
      serviceAccountName: dev-robot
      volumes:
      - emptyDir: {}
        name: all
  volumeClaimTemplates:
  - metadata:
      labels:
        env: dev
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  labels:
    env: dev
  name: dev-db
  namespace: dev
spec:
  maxReplicas: 3
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: dev-db
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  labels:
    env: dev
  name: dev-front
  namespace: dev
spec:
  rules:
  - http:
      paths:
      - backend:
          service:
            name: dev-db
            port:
              number: 5432
        path: /
        pathType: Prefix
