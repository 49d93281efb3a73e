# The pod that runs load.py, on a node of its own, and the password of all applications.
apiVersion: v1
kind: Secret
metadata: {name: passwords}
stringData: {password: only-a-test, userlist.txt: '"app" "only-a-test"'}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: load}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: load}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects: [{kind: ServiceAccount, name: load, namespace: apps}]
---
apiVersion: v1
kind: Pod
metadata: {name: load, labels: {app: load}}
spec:
  serviceAccountName: load
  nodeSelector: {kubernetes.io/hostname: client}
  tolerations: [{operator: Exists}]
  # A new process would not know which writes were acknowledged.
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: load
      image: trireme.local/load:1
      command: [python3, /load/load.py]
      env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}]
      ports: [{containerPort: 8080, hostPort: 8080}]
      readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
      volumeMounts: [{name: load, mountPath: /load}]
  volumes: [{name: load, configMap: {name: load}}]
