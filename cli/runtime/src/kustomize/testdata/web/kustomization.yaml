resources: [objects.yaml]
namePrefix: p-
nameSuffix: -s
namespace: shop
labels: [{pairs: {team: x}, includeSelectors: true}]
commonAnnotations: {note: "1"}
images: [{name: nginx, newTag: "9"}, {name: 'example.com:5000/x/busybox', newName: bb}]
replicas: [{name: web, count: 3}]
configMapGenerator:
- name: settings
  literals: [k=v, 'q="quoted"', 'html=<a&b>']
secretGenerator:
- name: keys
  literals: [token=s3cret]
patches:
- patch: |-
    apiVersion: apps/v1
    kind: Deployment
    metadata: {name: web}
    spec:
      template:
        spec:
          containers:
          - name: c
            image: c
          - name: a
            env: [{name: C, value: "3"}, {name: B, value: "9"}]
            ports: [{containerPort: 81}]
- target: {kind: Thing}
  patch: |-
    - {op: add, path: /spec/items/-, value: {name: z}}
- target: {kind: Thing}
  patch: |-
    apiVersion: example.com/v1
    kind: Thing
    metadata: {name: whatever}
    spec: {items: [{name: n}]}
