# nginx with its configuration in a subPath, on a read-only root.
apiVersion: v1
kind: ConfigMap
metadata: {name: nginx}
data:
  nginx.conf: |
    daemon off;
    pid /tmp/nginx.pid;
    events {}
    http {
      access_log /dev/stdout;
      server { listen 8080; location / { return 200 "nginx\n"; } }
    }
---
apiVersion: v1
kind: Service
metadata: {name: nginx}
spec: {selector: {app: nginx}, ports: [{name: http, port: 80, targetPort: http}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: nginx}
spec:
  replicas: 2
  selector: {matchLabels: {app: nginx}}
  template:
    metadata: {labels: {app: nginx}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 999, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: nginx
          image: trireme.local/apps:1
          command: [nginx, -e, stderr]
          ports: [{name: http, containerPort: 8080}]
          readinessProbe: {httpGet: {path: /, port: http}, periodSeconds: 5, timeoutSeconds: 5}
          livenessProbe: {tcpSocket: {port: http}}
          lifecycle: {preStop: {exec: {command: [sh, -c, "sleep 3; nginx -e stderr -s quit"]}}}
          resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 500m, memory: 64Mi}}
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/nginx/nginx.conf, subPath: nginx.conf}
            - {name: cache, mountPath: /var/lib/nginx}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: nginx}}
        - {name: cache, emptyDir: {sizeLimit: 64Mi}}
        - {name: tmp, emptyDir: {medium: Memory}}
