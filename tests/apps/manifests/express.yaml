# A Node.js application with Express, a queue and a worker. A job stays in the queue until it is done.
# Needs: queue
apiVersion: v1
kind: ConfigMap
metadata: {name: express}
data:
  queue.js: |
    const queue = require("redis").createClient({socket: {host: "queue"}, password: process.env.PASSWORD});
    queue.on("error", (error) => console.error(error.message));
    process.on("SIGTERM", () => process.exit());
    module.exports = queue.connect().then(() => queue);
  worker.js: |
    require("./queue").then(async (queue) => {
      for (;;) {
        try {
          const job = await queue.blMove("express:jobs", "express:jobs", "LEFT", "RIGHT", 2);
          if (job) await queue.multi().sAdd("express:done", job).lRem("express:jobs", 0, job).exec();
        } catch (error) {
          await new Promise((resume) => setTimeout(resume, 1000));
        }
      }
    });
  web.js: |
    require("./queue").then((queue) => require("express")()
      .get("/ready", (_, response) => response.send("ready"))
      .post("/jobs/:job", (request, response, fail) => queue.rPush("express:jobs", request.params.job).then((n) => response.json(n), fail))
      .get("/done", (_, response, fail) => queue.sMembers("express:done").then((done) => response.json(done), fail))
      .listen(8080));
---
apiVersion: v1
kind: Service
metadata: {name: express}
spec: {selector: {app: express}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: express}
spec:
  selector: {matchLabels: {app: express}}
  template:
    metadata: {labels: {app: express}}
    spec:
      containers:
        - name: web
          image: trireme.local/apps:1
          workingDir: /app
          command: [node, web.js]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}]
          readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 5, timeoutSeconds: 5}
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          resources: {requests: {cpu: 20m, memory: 64Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: app, mountPath: /app}]
      volumes: [{name: app, configMap: {name: express}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: express-worker}
spec:
  selector: {matchLabels: {app: express-worker}}
  template:
    metadata: {labels: {app: express-worker}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: worker
          image: trireme.local/apps:1
          workingDir: /app
          command: [node, worker.js]
          env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: passwords, key: password}}}]
          resources: {requests: {cpu: 20m, memory: 32Mi}, limits: {memory: 256Mi}}
          volumeMounts: [{name: app, mountPath: /app}]
      volumes: [{name: app, configMap: {name: express}}]
