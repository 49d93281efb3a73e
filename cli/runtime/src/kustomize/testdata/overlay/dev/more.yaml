apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  template:
    spec:
      containers:
      - name: sidecar
        image: sidecar:1
      volumes:
      - name: all
        projected: null
        emptyDir: {}
