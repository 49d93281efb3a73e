resources: [objects.yaml]
labels:
- pairs: {tier: front}
  includeTemplates: true
- pairs: {only: metadata}
  fields: [{path: spec/more/labels, kind: Thing, create: true}]
replacements:
- source: {kind: Service, name: web, fieldPath: spec.ports.0.port}
  targets:
  - select: {kind: Deployment}
    fieldPaths: ["spec.template.spec.containers.[name=main].env.[name=PORT].value"]
- source: {kind: Service, name: web}
  targets:
  - select: {kind: Deployment}
    fieldPaths: ["spec.template.spec.containers.*.env.[name=URL].value"]
    options: {delimiter: "/", index: 2}
  - select: {kind: Thing}
    reject: [{name: other}]
    fieldPaths: ["metadata.annotations.[example.com/service]"]
    options: {create: true}
sortOptions: {order: fifo}
