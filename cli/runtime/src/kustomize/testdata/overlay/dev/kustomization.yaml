apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
components: [../component]
namespace: dev
namePrefix: dev-
commonLabels:
  env: dev
configMapGenerator:
- name: settings
  behavior: merge
  literals: [mode=fast]
images:
- name: registry.example:5000/db
  newName: db
  digest: sha256:24a0c4b4a4c0eb97a1aabb8e29f18e917d05abfe1b7a7c07857230879ce7d3d3
replicas:
- {name: db, count: 2}
patches:
- patch: |-
    $patch: delete
    apiVersion: batch/v1
    kind: CronJob
    metadata: {name: nightly}
- path: more.yaml
patchesStrategicMerge:
- |-
  apiVersion: v1
  kind: Service
  metadata: {name: db, annotations: {a: b}}
  spec: {type: ClusterIP}
