# MariaDB. An init container makes the database.
apiVersion: v1
kind: ConfigMap
metadata: {name: mariadb}
data:
  my.cnf: |
    [mariadbd]
    datadir = /data/db
    socket = /tmp/mariadb.sock
    pid-file = /tmp/mariadb.pid
    skip-name-resolve
    innodb-buffer-pool-size = 32M
    innodb-log-file-size = 8M
  install.sh: |
    set -e
    test ! -e /data/installed || exit 0
    rm -rf /data/db
    mariadb-install-db --defaults-file=/config/my.cnf --skip-test-db --skip-name-resolve
    mariadbd --defaults-file=/config/my.cnf --bootstrap <<SQL
    FLUSH PRIVILEGES;
    CREATE DATABASE app;
    GRANT ALL ON app.* TO app IDENTIFIED BY '$PASSWORD';
    SQL
    touch /data/installed
---
apiVersion: v1
kind: Service
metadata: {name: mariadb}
spec: {selector: {app: mariadb}, ports: [{port: 3306}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: mariadb}
spec:
  serviceName: mariadb
  selector: {matchLabels: {app: mariadb}}
  template:
    metadata: {labels: {app: mariadb}}
    spec:
      securityContext: {fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      initContainers:
        - name: install
          image: trireme.local/apps:1
          command: [sh, /config/install.sh]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}]
          volumeMounts: [{name: data, mountPath: /data, subPath: mariadb}, {name: config, mountPath: /config}]
      containers:
        - name: mariadb
          image: trireme.local/apps:1
          command: [mariadbd, --defaults-file=/config/my.cnf]
          startupProbe: {tcpSocket: {port: 3306}, periodSeconds: 2, failureThreshold: 90}
          resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 512Mi}}
          volumeMounts: [{name: data, mountPath: /data, subPath: mariadb}, {name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: mariadb}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
