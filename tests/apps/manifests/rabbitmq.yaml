# RabbitMQ. Its node is named after the pod's DNS name.
apiVersion: v1
kind: ConfigMap
metadata: {name: rabbitmq}
data:
  rabbitmq.conf: |
    default_user = app
    default_pass = $(PASSWORD)
    log.console = true
    log.file = false
  enabled_plugins: "[]."
---
apiVersion: v1
kind: Service
metadata: {name: rabbitmq}
spec: {clusterIP: None, selector: {app: rabbitmq}, ports: [{port: 5672}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: rabbitmq}
spec:
  serviceName: rabbitmq
  selector: {matchLabels: {app: rabbitmq}}
  template:
    metadata: {labels: {app: rabbitmq}}
    spec:
      enableServiceLinks: false
      containers:
        - name: rabbitmq
          image: trireme.local/apps:1
          command: [rabbitmq-server]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}
            - {name: HOME, value: /var/lib/rabbitmq}
            - {name: RABBITMQ_NODENAME, value: rabbit@$(POD).rabbitmq.apps.svc.cluster.local}
            - {name: RABBITMQ_USE_LONGNAME, value: "true"}
            - {name: RABBITMQ_LOG_BASE, value: /tmp}
            - {name: RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS, value: +S 1:1}
            - {name: ERL_MAX_PORTS, value: "4096"}
          readinessProbe: {tcpSocket: {port: 5672}, periodSeconds: 5}
          resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 512Mi}}
          volumeMounts: [{name: data, mountPath: /var/lib/rabbitmq}, {name: config, mountPath: /etc/rabbitmq}]
      volumes: [{name: config, configMap: {name: rabbitmq}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
