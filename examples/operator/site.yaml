# An object of the operator's kind. docs/EXTENDING.md tells how to install the operator.
apiVersion: example.trireme.io/v1
kind: Site
metadata:
  name: shop
spec:
  image: trireme.local/hello:1
  replicas: 2
