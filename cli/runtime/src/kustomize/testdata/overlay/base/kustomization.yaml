resources:
- objects.yaml
configMapGenerator:
- name: settings
  literals:
  - mode=slow
  - colour=red
  files:
  - notes.txt
  - other=notes.txt
- name: fixed
  envs: [values.env]
  options:
    disableNameSuffixHash: true
    labels: {kind: fixed}
secretGenerator:
- name: long
  type: example.com/key
  files: [long.txt]
generatorOptions:
  annotations: {made: "yes"}
