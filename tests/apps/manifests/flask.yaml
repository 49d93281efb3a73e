# A Python application under Gunicorn, with a queue and a worker. A job stays in the queue until it is done.
# Needs: queue
apiVersion: v1
kind: ConfigMap
metadata: {name: flask}
data:
  jobs.py: |
    import os, time, redis
    queue = redis.Redis("queue", password=os.environ["PASSWORD"], socket_timeout=3, decode_responses=True)
    while __name__ == "__main__":
        try:
            if job := queue.blmove("flask:jobs", "flask:jobs", 2):
                queue.pipeline().sadd("flask:done", job).lrem("flask:jobs", 0, job).execute()
        except redis.RedisError:
            time.sleep(1)
  web.py: |
    from flask import Flask
    from jobs import queue
    app = Flask(__name__)
    app.add_url_rule("/ready", "ready", lambda: "ready")
    app.add_url_rule("/jobs/<job>", "add", lambda job: str(queue.rpush("flask:jobs", job)), methods=["POST"])
    app.add_url_rule("/done", "done", lambda: list(queue.smembers("flask:done")))
---
apiVersion: v1
kind: Service
metadata: {name: flask}
spec: {selector: {app: flask}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: flask}
spec:
  selector: {matchLabels: {app: flask}}
  template:
    metadata: {labels: {app: flask}}
    spec:
      containers:
        - name: web
          image: trireme.local/apps:1
          workingDir: /app
          command: [gunicorn, --bind, ":8080", --worker-tmp-dir, /dev/shm, "web:app"]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}]
          readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 5, timeoutSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {requests: {cpu: 20m, memory: 64Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: app, mountPath: /app}]
      volumes: [{name: app, configMap: {name: flask}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: flask-worker}
spec:
  selector: {matchLabels: {app: flask-worker}}
  template:
    metadata: {labels: {app: flask-worker}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: worker
          image: trireme.local/apps:1
          workingDir: /app
          command: [python3, jobs.py]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}]
          resources: {requests: {cpu: 20m, memory: 32Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: app, mountPath: /app}]
      volumes: [{name: app, configMap: {name: flask}}]
