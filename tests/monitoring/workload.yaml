# One object of each kind that stock dashboards and alerts look at. Some are broken on purpose.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: shopkeeper, namespace: shop}
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults, namespace: shop}
spec:
  limits:
    - type: Container
      default: {cpu: 200m, memory: 64Mi}
      defaultRequest: {cpu: 10m, memory: 16Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: trireme.local/hello:1
          args: [pause]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: trireme.local/hello:1
          args: [pause]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Mi}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: shop}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: trireme.local/hello:1
          args: [pause]
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: bare, namespace: shop}
spec:
  selector: {matchLabels: {app: bare}}
  template:
    metadata: {labels: {app: bare}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: trireme.local/hello:1
          args: [pause]
---
apiVersion: batch/v1
kind: Job
metadata: {name: import, namespace: shop}
spec:
  backoffLimit: 0
  template:
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: app
          image: trireme.local/hello:1
          args: [pause]
---
apiVersion: batch/v1
kind: Job
metadata: {name: broken, namespace: shop}
spec:
  backoffLimit: 0
  template:
    spec:
      terminationGracePeriodSeconds: 1
      restartPolicy: Never
      containers:
        - name: app
          image: trireme.local/hello:1
          args: [exit, "1"]
---
apiVersion: v1
kind: Pod
metadata: {name: crashing, namespace: shop}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: trireme.local/hello:1
      args: [exit, "1"]
---
apiVersion: v1
kind: Pod
metadata: {name: unplaceable, namespace: shop}
spec:
  terminationGracePeriodSeconds: 1
  nodeSelector: {example.com/rack: none}
  containers:
    - name: app
      image: trireme.local/hello:1
---
apiVersion: v1
kind: Pod
metadata: {name: gated, namespace: shop}
spec:
  terminationGracePeriodSeconds: 1
  schedulingGates: [{name: example.com/later}]
  containers:
    - name: app
      image: trireme.local/hello:1
---
apiVersion: v1
kind: Pod
metadata: {name: without-image, namespace: shop}
spec:
  containers:
    - {name: app, image: trireme.local/absent:1, imagePullPolicy: Never}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: archive, namespace: shop, labels: {excluded-from-alerts: "true"}}
spec:
  accessModes: [ReadOnlyMany]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, namespace: shop}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 1
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: web}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: all, namespace: shop}
spec:
  hard: {requests.cpu: "1", requests.memory: 1Gi, limits.cpu: "8", limits.memory: 2Gi}
