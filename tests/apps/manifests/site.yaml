# A static site: lighttpd serves a claim, to which a CronJob adds a line each minute.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: site}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: site}
data:
  lighttpd.conf: |
    server.port = 8080
    server.document-root = "/site"
    server.stat-cache-engine = "disable"
    index-file.names = ("index.html")
  build.sh: |
    set -e
    cd /site
    touch index.html
    { cat index.html && date +%s; } > "$HOSTNAME"
    sync "$HOSTNAME"
    mv "$HOSTNAME" index.html
---
apiVersion: v1
kind: Service
metadata: {name: site}
spec: {selector: {app: site}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site}
spec:
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      initContainers:
        - name: first-build
          image: trireme.local/apps:1
          command: [sh, -c, "test -s /site/index.html || sh /config/build.sh"]
          volumeMounts: [{name: config, mountPath: /config}, {name: site, mountPath: /site}]
      containers:
        - name: lighttpd
          image: trireme.local/apps:1
          command: [lighttpd, -D, -f, /config/lighttpd.conf]
          readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 5, timeoutSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {requests: {cpu: 10m}, limits: {memory: 32Mi}}
          volumeMounts: [{name: config, mountPath: /config}, {name: site, mountPath: /site, readOnly: true}]
      volumes: [{name: config, configMap: {name: site}}, {name: site, persistentVolumeClaim: {claimName: site}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: site}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: OnFailure
          containers:
            - name: build
              image: trireme.local/apps:1
              command: [sh, /config/build.sh]
              volumeMounts: [{name: config, mountPath: /config}, {name: site, mountPath: /site}]
          volumes: [{name: config, configMap: {name: site}}, {name: site, persistentVolumeClaim: {claimName: site}}]
