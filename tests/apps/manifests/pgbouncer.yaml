# PgBouncer in front of PostgreSQL's primary. A network policy admits only the load.
# Needs: postgresql
apiVersion: v1
kind: ConfigMap
metadata: {name: pgbouncer}
data:
  pgbouncer.ini: |
    [databases]
    postgres = host=postgresql-0.postgresql.apps.svc.cluster.local
    [pgbouncer]
    listen_addr = *
    auth_type = md5
    auth_file = /secret/userlist.txt
    pool_mode = transaction
    dns_max_ttl = 5
    dns_nxdomain_ttl = 5
    server_login_retry = 3
    tcp_user_timeout = 5000
    ignore_startup_parameters = options
---
apiVersion: v1
kind: Service
metadata: {name: pgbouncer}
spec: {selector: {app: pgbouncer}, ports: [{port: 5432, targetPort: 6432}]}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: pgbouncer}
spec:
  podSelector: {matchLabels: {app: pgbouncer}}
  ingress: [{from: [{podSelector: {matchLabels: {app: load}}}], ports: [{port: 6432}]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pgbouncer}
spec:
  selector: {matchLabels: {app: pgbouncer}}
  template:
    metadata: {labels: {app: pgbouncer}}
    spec:
      containers:
        - name: pgbouncer
          image: trireme.local/apps:1
          command: [pgbouncer, /config/pgbouncer.ini]
          readinessProbe: {tcpSocket: {port: 6432}, periodSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {requests: {cpu: 10m}, limits: {memory: 32Mi}}
          volumeMounts: [{name: config, mountPath: /config}, {name: secret, mountPath: /secret}]
      volumes: [{name: config, configMap: {name: pgbouncer}}, {name: secret, secret: {secretName: passwords}}]
