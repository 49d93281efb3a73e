# PostgreSQL: the first pod is the primary, the second one a streaming replica.
apiVersion: v1
kind: ConfigMap
metadata: {name: postgresql}
data:
  start.sh: |
    set -e
    if [ ! -d "$PGDATA" ]; then
      rm -rf /data/new
      if [ "$HOSTNAME" = postgresql-0 ]; then
        initdb --pgdata /data/new --auth-host md5 --auth-local trust --pwfile /secret/password
        printf 'host all all all md5\nhost replication all all md5\n' >> /data/new/pg_hba.conf
      else
        until pg_basebackup --host postgresql-0.postgresql --pgdata /data/new --checkpoint fast --write-recovery-conf; do
          sleep 2
        done
      fi
      mv /data/new "$PGDATA"
    fi
    # fsGroup gives the group rights that PostgreSQL refuses.
    chmod 700 "$PGDATA"
    exec postgres -c listen_addresses='*' -c unix_socket_directories=/tmp -c shared_buffers=16MB -c wal_keep_size=64MB
---
apiVersion: v1
kind: Service
metadata: {name: postgresql}
spec: {clusterIP: None, selector: {app: postgresql}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgresql}
spec:
  serviceName: postgresql
  replicas: 2
  selector: {matchLabels: {app: postgresql}}
  template:
    metadata: {labels: {app: postgresql}}
    spec:
      securityContext: {fsGroup: 999}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: postgresql}}}
      containers:
        - name: postgresql
          image: trireme.local/apps:1
          command: [sh, /config/start.sh]
          env:
            - {name: PGDATA, value: /data/pgdata}
            - {name: PGPASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}
          readinessProbe: {exec: {command: [pg_isready, --host, /tmp, --dbname, postgres]}, timeoutSeconds: 10}
          lifecycle: {preStop: {exec: {command: [pg_ctl, stop, --mode, fast]}}}
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config}
            - {name: secret, mountPath: /secret}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - {name: config, configMap: {name: postgresql}}
        - {name: secret, secret: {secretName: passwords, defaultMode: 0440}}
        - {name: shm, emptyDir: {medium: Memory}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
