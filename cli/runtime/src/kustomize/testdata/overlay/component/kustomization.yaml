apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
- name: settings
  behavior: merge
  literals: [extra=component]
patches:
- target: {kind: StatefulSet}
  patch: |-
    - op: add
      path: /spec/template/spec/containers/0/args
      value: [--fast]
