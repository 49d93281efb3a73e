# HAProxy as a LoadBalancer. It finds the pods of nginx by the SRV records of a headless service.
# Needs: nginx
apiVersion: v1
kind: ConfigMap
metadata: {name: haproxy}
data:
  haproxy.cfg: |
    global
      maxconn 100
      nbthread 1
    defaults
      mode http
      timeout connect 1s
      timeout client 10s
      timeout server 10s
      retries 3
      option redispatch 1
    resolvers cluster
      parse-resolv-conf
      accepted_payload_size 8192
    frontend web
      bind :8080
      acl is_empty nbsrv(nginx) lt 1
      monitor-uri /ready
      monitor fail if is_empty
      default_backend nginx
    backend nginx
      server-template nginx 6 _http._tcp.nginx-pods.apps.svc.cluster.local resolvers cluster init-addr none check
---
apiVersion: v1
kind: Service
metadata: {name: nginx-pods}
spec: {clusterIP: None, selector: {app: nginx}, ports: [{name: http, port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: haproxy}
spec: {type: LoadBalancer, selector: {app: haproxy}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: haproxy}
spec:
  replicas: 2
  selector: {matchLabels: {app: haproxy}}
  template:
    metadata: {labels: {app: haproxy}}
    spec:
      containers:
        - name: haproxy
          image: trireme.local/apps:1
          command: [haproxy, -W, -db, -f, /config/haproxy.cfg]
          readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 5, timeoutSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: haproxy}}]
