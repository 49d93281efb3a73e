# Three Redis servers, each with a sentinel. They know each other by the names of their pods.
apiVersion: v1
kind: ConfigMap
metadata: {name: redis}
data:
  # Both programs rewrite their files, and so remember their roles.
  configure.sh: |
    set -e
    test ! -e /data/sentinel.conf || exit 0
    first=redis-0.redis.apps.svc.cluster.local own=$HOSTNAME.redis.apps.svc.cluster.local
    cat > /data/redis.conf <<END
    dir /data
    appendonly yes
    appendfsync always
    protected-mode no
    repl-diskless-sync-delay 0
    repl-timeout 15
    replica-announce-ip $own
    END
    test $own = $first || echo "replicaof $first 6379" >> /data/redis.conf
    until nslookup -type=a $first && nslookup -type=a $own; do sleep 1; done
    cat > /data/sentinel.conf <<END
    sentinel resolve-hostnames yes
    sentinel announce-hostnames yes
    sentinel announce-ip $own
    sentinel monitor main $first 6379 2
    sentinel down-after-milliseconds main 5000
    sentinel failover-timeout main 10000
    END
  # A primary that returns while its sentinels promote a replica acknowledges writes, and then drops them. So it hands over first.
  hand-over.sh: |
    is_primary() { redis-cli -p 26379 sentinel get-master-addr-by-name main | grep -q "^$HOSTNAME\."; }
    is_primary || exit 0
    redis-cli client pause 20000 write
    for _ in $(seq 15); do
      redis-cli -p 26379 sentinel failover main
      sleep 1
      is_primary || exec sleep 2
    done
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: redis}, ports: [{port: 6379}]}
---
apiVersion: v1
kind: Service
metadata: {name: sentinel}
spec: {selector: {app: redis}, ports: [{port: 26379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  serviceName: redis
  replicas: 3
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: redis}}}
      initContainers:
        - name: configure
          image: trireme.local/apps:1
          command: [sh, /config/configure.sh]
          volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]
        - name: redis
          image: trireme.local/apps:1
          restartPolicy: Always
          command: [redis-server, /data/redis.conf]
          startupProbe: {exec: {command: [redis-cli, ping]}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 60}
          resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
          volumeMounts: [{name: data, mountPath: /data}]
      containers:
        - name: sentinel
          image: trireme.local/apps:1
          command: [redis-server, /data/sentinel.conf, --sentinel]
          readinessProbe: {tcpSocket: {port: 26379}, periodSeconds: 5}
          lifecycle: {preStop: {exec: {command: [sh, /config/hand-over.sh]}}}
          resources: {requests: {cpu: 10m}, limits: {memory: 64Mi}}
          volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: redis}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
