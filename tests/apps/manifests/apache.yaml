# Apache httpd on port 80 as root, which changes its user. Configuration and page come from a projected volume.
apiVersion: v1
kind: ConfigMap
metadata: {name: apache}
data:
  httpd.conf: |
    LoadModule mpm_event_module /usr/lib/apache2/modules/mod_mpm_event.so
    LoadModule authz_core_module /usr/lib/apache2/modules/mod_authz_core.so
    ServerName apache
    Listen 80
    User www-data
    Group www-data
    StartServers 1
    PidFile /tmp/httpd.pid
    ErrorLog /proc/self/fd/2
    DocumentRoot /site
---
apiVersion: v1
kind: Service
metadata: {name: apache}
spec: {type: NodePort, selector: {app: apache}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: apache}
spec:
  replicas: 2
  strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}
  selector: {matchLabels: {app: apache}}
  template:
    metadata: {labels: {app: apache}}
    spec:
      securityContext: {runAsUser: 0}
      containers:
        - name: apache
          image: trireme.local/apps:1
          command: [apache2, -DFOREGROUND, -f, /site/httpd.conf]
          readinessProbe: {httpGet: {path: /name, port: 80}, periodSeconds: 5, timeoutSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {limits: {cpu: 200m, memory: 128Mi}}
          volumeMounts: [{name: site, mountPath: /site}]
      volumes:
        - name: site
          projected:
            sources:
              - configMap: {name: apache}
              - downwardAPI: {items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}
