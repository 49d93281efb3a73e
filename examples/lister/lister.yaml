# A pod that lists the pods of its namespace, with the token of its service account. It meets the level `restricted`.
#
#   trireme image build examples/lister --tag trireme.local/lister:1
#   trireme apply -f examples/lister/lister.yaml
#   trireme create rolebinding lister --clusterrole view --serviceaccount default:lister
#   trireme logs deploy/lister
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lister
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lister
spec:
  selector:
    matchLabels:
      app: lister
  template:
    metadata:
      labels:
        app: lister
    spec:
      serviceAccountName: lister
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: lister
          image: trireme.local/lister:1
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          workingDir: /var/run/secrets/kubernetes.io/serviceaccount
          command:
            - dash
            - -c
            - |
              while true; do
                curl --silent --show-error --cacert ca.crt --header "Authorization: Bearer `cat token`" \
                  "https://kubernetes.default.svc/api/v1/namespaces/`cat namespace`/pods" | head --lines 12
                sleep 10
              done
