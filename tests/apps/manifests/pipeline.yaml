# A pipeline of Jobs with SQLite on one claim. The load makes the Jobs from these templates, as `create job --from` does.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pipeline}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: map}
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 2
      parallelism: 2
      activeDeadlineSeconds: 60
      ttlSecondsAfterFinished: 30
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: map
              image: trireme.local/apps:1
              command:
                - sqlite3
                - /data/db
                - .timeout 10000
                - CREATE TABLE IF NOT EXISTS parts (run, part, UNIQUE (run, part))
                - INSERT OR IGNORE INTO parts VALUES ($(RUN), $(JOB_COMPLETION_INDEX))
              volumeMounts: [{name: data, mountPath: /data}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: pipeline}}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: reduce}
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      activeDeadlineSeconds: 60
      ttlSecondsAfterFinished: 30
      template:
        spec:
          restartPolicy: Never
          containers:
            - name: reduce
              image: trireme.local/apps:1
              command: [sqlite3, /data/db, .timeout 10000, SELECT run FROM parts GROUP BY run HAVING count(*) = 2]
              volumeMounts: [{name: data, mountPath: /data}]
          volumes: [{name: data, persistentVolumeClaim: {claimName: pipeline}}]
