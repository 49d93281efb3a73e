# What containers see of their surroundings: specs of Kubernetes' conformance suite, by their names there.
#
# Each spec asks one container of `pods`. `volume` is mounted for it at a path of its own, which `~` stands for in its questions.
# `env` is added to the container's variables. `{KIND/NAME POINTER}` in an answer stands for a value of an object.

objects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: data}, data: {data-1: value-1, data-2: value-2}, binaryData: {dump: "3sr+"}}
  - {apiVersion: v1, kind: Secret, metadata: {name: data}, stringData: {data-1: value-1, data-2: value-2}}
  - {apiVersion: v1, kind: Namespace, metadata: {name: elsewhere}}
  - {apiVersion: v1, kind: Secret, metadata: {name: data, namespace: elsewhere}, stringData: {data-1: not this one}}
  - apiVersion: v1
    kind: Service
    metadata: {name: fooservice}
    spec: {ports: [{port: 8765, targetPort: 8080}], selector: {name: none}}

pods:
  - metadata: {name: main, labels: {app: main}}
    spec:
      hostAliases: [{ip: 123.45.67.89, hostnames: [foo, bar]}]
      securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]}
      volumes:
        - {name: files, emptyDir: {}}
        - {name: hosts, hostPath: {path: /etc/hosts, type: File}}
        - {name: config, configMap: {name: data}}
        - {name: secret, secret: {secretName: data}}
        - {name: downward, downwardAPI: {items: [{path: downward/name, fieldRef: {fieldPath: metadata.name}}]}}
        - {name: projected, projected: {sources: [{configMap: {name: data, items: [{key: data-1, path: projected/data-1}]}}]}}
      initContainers:
        - name: writer
          env: [{name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          volumeMounts: [{name: files, mountPath: /logs, subPathExpr: foo/$(POD_NAME)}]
          args: [write, /logs/test.log, written]
      containers:
        - name: root
          volumeMounts:
            - {name: files, mountPath: /files}
            - {name: config, mountPath: /by-path/config, subPath: data-1}
            - {name: config, mountPath: /etc/resolv.conf, subPath: data-1}
            - {name: secret, mountPath: /by-path/secret, subPath: data-1}
            - {name: downward, mountPath: /by-path/downward, subPath: downward}
            - {name: projected, mountPath: /by-path/projected, subPath: projected}
        - name: user
          securityContext: {runAsUser: 1000}
        - name: limited
          resources: {requests: {cpu: 250m, memory: 32Mi}, limits: {cpu: 1250m, memory: 64Mi}}
        - name: command
          command: [/hello, $(MODE)]
        - name: locked
          securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, runAsUser: 1001, runAsGroup: 2002}
        - name: own-hosts
          volumeMounts: [{name: hosts, mountPath: /etc/hosts}]
  - metadata: {name: group}
    spec:
      securityContext: {runAsUser: 1001, runAsGroup: 2002, fsGroup: 1001}
      containers: [{name: group}]
  - metadata: {name: host}
    spec:
      hostNetwork: true
      containers: [{name: host}]

specs:
  # ConfigMaps as volumes.
  - spec: ConfigMap should be consumable from pods in volume
    volume: {configMap: {name: data}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "644"}
  - spec: ConfigMap binary data should be reflected in volume
    volume: {configMap: {name: data}}
    sees: {"text:~/data-1": value-1, "hex:~/dump": decafe}
  - spec: ConfigMap should be consumable from pods in volume as non-root
    in: user
    volume: {configMap: {name: data}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "644"}
  - spec: ConfigMap should be consumable from pods in volume with defaultMode set
    volume: {configMap: {name: data, defaultMode: 0400}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "400"}
  - spec: ConfigMap should be consumable from pods in volume with mappings
    volume: {configMap: {name: data, items: [{key: data-2, path: path/to/data-2}]}}
    sees: {"text:~/path/to/data-2": value-2, "mode:~/path/to/data-2": "644", "text:~/data-1": "error: No such file or directory (os error 2)"}
  - spec: ConfigMap should be consumable from pods in volume with mappings and Item mode set
    volume: {configMap: {name: data, items: [{key: data-2, path: path/to/data-2, mode: 0400}]}}
    sees: {"text:~/path/to/data-2": value-2, "mode:~/path/to/data-2": "400"}
  - spec: ConfigMap should be consumable from pods in volume with mappings as non-root
    in: user
    volume: {configMap: {name: data, items: [{key: data-2, path: path/to/data-2}]}}
    sees: {"text:~/path/to/data-2": value-2, "mode:~/path/to/data-2": "644"}
  - spec: ConfigMap should be consumable in multiple volumes in the same pod
    volume: {configMap: {name: data}}
    sees: {"text:~/data-1": value-1}

  # Secrets as volumes.
  - spec: Secrets should be consumable from pods in volume
    volume: {secret: {secretName: data}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "644"}
  - spec: Secrets should be able to mount in a volume regardless of a different secret existing with same name in different namespace
    volume: {secret: {secretName: data}}
    sees: {"text:~/data-1": value-1}
  - spec: Secrets should be consumable from pods in volume as non-root with defaultMode and fsGroup set
    in: group
    volume: {secret: {secretName: data, defaultMode: 0440}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "440"}
  - spec: Secrets should be consumable from pods in volume with defaultMode set
    volume: {secret: {secretName: data, defaultMode: 0400}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "400"}
  - spec: Secrets should be consumable from pods in volume with mappings
    volume: {secret: {secretName: data, items: [{key: data-1, path: new-path-data-1}]}}
    sees: {"text:~/new-path-data-1": value-1, "mode:~/new-path-data-1": "644"}
  - spec: Secrets should be consumable from pods in volume with mappings and Item Mode set
    volume: {secret: {secretName: data, items: [{key: data-1, path: new-path-data-1, mode: 0400}]}}
    sees: {"text:~/new-path-data-1": value-1, "mode:~/new-path-data-1": "400"}
  - spec: Secrets should be consumable in multiple volumes in a pod
    volume: {secret: {secretName: data}}
    sees: {"text:~/data-1": value-1}

  # The same as parts of projected volumes.
  - spec: Projected configMap should be consumable from pods in volume
    volume: {projected: {sources: [{configMap: {name: data}}]}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "644"}
  - spec: Projected configMap should be consumable from pods in volume as non-root
    in: user
    volume: {projected: {sources: [{configMap: {name: data}}]}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "644"}
  - spec: Projected configMap should be consumable from pods in volume with defaultMode set
    volume: {projected: {defaultMode: 0400, sources: [{configMap: {name: data}}]}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "400"}
  - spec: Projected configMap should be consumable from pods in volume with mappings
    volume: {projected: {sources: [{configMap: {name: data, items: [{key: data-2, path: path/to/data-2}]}}]}}
    sees: {"text:~/path/to/data-2": value-2, "mode:~/path/to/data-2": "644"}
  - spec: Projected configMap should be consumable from pods in volume with mappings and Item mode set
    volume: {projected: {sources: [{configMap: {name: data, items: [{key: data-2, path: path/to/data-2, mode: 0400}]}}]}}
    sees: {"text:~/path/to/data-2": value-2, "mode:~/path/to/data-2": "400"}
  - spec: Projected configMap should be consumable from pods in volume with mappings as non-root
    in: user
    volume: {projected: {sources: [{configMap: {name: data, items: [{key: data-2, path: path/to/data-2}]}}]}}
    sees: {"text:~/path/to/data-2": value-2}
  - spec: Projected configMap should be consumable in multiple volumes in the same pod
    volume: {projected: {sources: [{configMap: {name: data}}]}}
    sees: {"text:~/data-1": value-1}
  - spec: Projected secret should be consumable from pods in volume
    volume: {projected: {sources: [{secret: {name: data}}]}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "644"}
  - spec: Projected secret should be consumable from pods in volume as non-root with defaultMode and fsGroup set
    in: group
    volume: {projected: {defaultMode: 0440, sources: [{secret: {name: data}}]}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "440"}
  - spec: Projected secret should be consumable from pods in volume with defaultMode set
    volume: {projected: {defaultMode: 0400, sources: [{secret: {name: data}}]}}
    sees: {"text:~/data-1": value-1, "mode:~/data-1": "400"}
  - spec: Projected secret should be consumable from pods in volume with mappings
    volume: {projected: {sources: [{secret: {name: data, items: [{key: data-1, path: new-path-data-1}]}}]}}
    sees: {"text:~/new-path-data-1": value-1, "mode:~/new-path-data-1": "644"}
  - spec: Projected secret should be consumable from pods in volume with mappings and Item Mode set
    volume: {projected: {sources: [{secret: {name: data, items: [{key: data-1, path: new-path-data-1, mode: 0400}]}}]}}
    sees: {"text:~/new-path-data-1": value-1, "mode:~/new-path-data-1": "400"}
  - spec: Projected secret should be consumable in multiple volumes in a pod
    volume: {projected: {sources: [{secret: {name: data}}]}}
    sees: {"text:~/data-1": value-1}
  - spec: Projected combined should project all components that make up the projection API
    volume:
      projected:
        sources:
          - {downwardAPI: {items: [{path: podname, fieldRef: {fieldPath: metadata.name}}]}}
          - {secret: {name: data, items: [{key: data-1, path: secret-data}]}}
          - {configMap: {name: data, items: [{key: data-2, path: configmap-data}]}}
          - {serviceAccountToken: {path: token, expirationSeconds: 3600}}
    sees: {"text:~/podname": main, "text:~/secret-data": value-1, "text:~/configmap-data": value-2, "mode:~/token": "644"}

  # The identity of the pod.
  - spec: ServiceAccounts should mount an API token into pods
    sees:
      "mode:/var/run/secrets/kubernetes.io/serviceaccount/token": "644"
      "mode:/var/run/secrets/kubernetes.io/serviceaccount/ca.crt": "644"
      "text:/var/run/secrets/kubernetes.io/serviceaccount/namespace": default
  - spec: ServiceAccounts should mount projected service account token
    volume: {projected: {sources: [{serviceAccountToken: {path: sa-token, expirationSeconds: 3600}}]}}
    sees: {"mode:~/sa-token": "644"}

  # The pod's own fields as files.
  - spec: Downward API volume should provide container's cpu limit
    volume: {downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: limits.cpu}}]}}
    sees: {"text:~/figure": "2"}
  - spec: Downward API volume should provide container's cpu request
    volume: {downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: requests.cpu}}]}}
    sees: {"text:~/figure": "1"}
  - spec: Downward API volume should provide container's memory limit
    volume: {downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: limits.memory}}]}}
    sees: {"text:~/figure": "67108864"}
  - spec: Downward API volume should provide container's memory request
    volume: {downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: requests.memory}}]}}
    sees: {"text:~/figure": "33554432"}
  - spec: Downward API volume should provide node allocatable (cpu) as default cpu limit if the limit is not set
    volume: {downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: root, resource: limits.cpu}}]}}
    sees: {"text:~/figure": "{node/node-1 /status/allocatable/cpu}"}
  - spec: Downward API volume should provide node allocatable (memory) as default memory limit if the limit is not set
    volume: {downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: root, resource: limits.memory}}]}}
    sees: {"text:~/figure": "{node/node-1 /status/allocatable/memory}"}
  - spec: Downward API volume should provide podname only
    volume: {downwardAPI: {items: [{path: podname, fieldRef: {fieldPath: metadata.name}}]}}
    sees: {"text:~/podname": main}
  - spec: Downward API volume should set DefaultMode on files
    volume: {downwardAPI: {defaultMode: 0400, items: [{path: podname, fieldRef: {fieldPath: metadata.name}}]}}
    sees: {"mode:~/podname": "400"}
  - spec: Downward API volume should set mode on item file
    volume: {downwardAPI: {items: [{path: podname, mode: 0400, fieldRef: {fieldPath: metadata.name}}]}}
    sees: {"mode:~/podname": "400"}
  - spec: Projected downwardAPI should provide container's cpu limit
    volume: {projected: {sources: [{downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: limits.cpu}}]}}]}}
    sees: {"text:~/figure": "2"}
  - spec: Projected downwardAPI should provide container's cpu request
    volume: {projected: {sources: [{downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: requests.cpu}}]}}]}}
    sees: {"text:~/figure": "1"}
  - spec: Projected downwardAPI should provide container's memory limit
    volume: {projected: {sources: [{downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: limits.memory}}]}}]}}
    sees: {"text:~/figure": "67108864"}
  - spec: Projected downwardAPI should provide container's memory request
    volume: {projected: {sources: [{downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: limited, resource: requests.memory}}]}}]}}
    sees: {"text:~/figure": "33554432"}
  - spec: Projected downwardAPI should provide node allocatable (cpu) as default cpu limit if the limit is not set
    volume: {projected: {sources: [{downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: root, resource: limits.cpu}}]}}]}}
    sees: {"text:~/figure": "{node/node-1 /status/allocatable/cpu}"}
  - spec: Projected downwardAPI should provide node allocatable (memory) as default memory limit if the limit is not set
    volume: {projected: {sources: [{downwardAPI: {items: [{path: figure, resourceFieldRef: {containerName: root, resource: limits.memory}}]}}]}}
    sees: {"text:~/figure": "{node/node-1 /status/allocatable/memory}"}
  - spec: Projected downwardAPI should provide podname only
    volume: {projected: {sources: [{downwardAPI: {items: [{path: podname, fieldRef: {fieldPath: metadata.name}}]}}]}}
    sees: {"text:~/podname": main}
  - spec: Projected downwardAPI should set DefaultMode on files
    volume: {projected: {defaultMode: 0400, sources: [{downwardAPI: {items: [{path: podname, fieldRef: {fieldPath: metadata.name}}]}}]}}
    sees: {"mode:~/podname": "400"}
  - spec: Projected downwardAPI should set mode on item file
    volume: {projected: {sources: [{downwardAPI: {items: [{path: podname, mode: 0400, fieldRef: {fieldPath: metadata.name}}]}}]}}
    sees: {"mode:~/podname": "400"}

  # Empty directories.
  - spec: EmptyDir volumes volume on default medium should have the correct mode
    volume: {emptyDir: {}}
    sees: {"mode:~": "777"}
  - spec: EmptyDir volumes volume on tmpfs should have the correct mode
    volume: {emptyDir: {medium: Memory}}
    sees: {"mode:~": "1777", "type:~": tmpfs}
  - spec: EmptyDir volumes should support (root,0644,default)
    volume: {emptyDir: {}}
    sees: {"make:644:~/file": "644", "text:~/file": made}
  - spec: EmptyDir volumes should support (root,0666,default)
    volume: {emptyDir: {}}
    sees: {"make:666:~/file": "666", "text:~/file": made}
  - spec: EmptyDir volumes should support (root,0777,default)
    volume: {emptyDir: {}}
    sees: {"make:777:~/file": "777", "text:~/file": made}
  - spec: EmptyDir volumes should support (root,0644,tmpfs)
    volume: {emptyDir: {medium: Memory}}
    sees: {"make:644:~/file": "644", "text:~/file": made, "type:~": tmpfs}
  - spec: EmptyDir volumes should support (root,0666,tmpfs)
    volume: {emptyDir: {medium: Memory}}
    sees: {"make:666:~/file": "666", "text:~/file": made, "type:~": tmpfs}
  - spec: EmptyDir volumes should support (root,0777,tmpfs)
    volume: {emptyDir: {medium: Memory}}
    sees: {"make:777:~/file": "777", "text:~/file": made, "type:~": tmpfs}
  - spec: EmptyDir volumes should support (non-root,0644,default)
    in: user
    volume: {emptyDir: {}}
    sees: {"make:644:~/file": "644", "text:~/file": made}
  - spec: EmptyDir volumes should support (non-root,0666,default)
    in: user
    volume: {emptyDir: {}}
    sees: {"make:666:~/file": "666", "text:~/file": made}
  - spec: EmptyDir volumes should support (non-root,0777,default)
    in: user
    volume: {emptyDir: {}}
    sees: {"make:777:~/file": "777", "text:~/file": made}
  - spec: EmptyDir volumes should support (non-root,0644,tmpfs)
    in: user
    volume: {emptyDir: {medium: Memory}}
    sees: {"make:644:~/file": "644", "text:~/file": made, "type:~": tmpfs}
  - spec: EmptyDir volumes should support (non-root,0666,tmpfs)
    in: user
    volume: {emptyDir: {medium: Memory}}
    sees: {"make:666:~/file": "666", "text:~/file": made, "type:~": tmpfs}
  - spec: EmptyDir volumes should support (non-root,0777,tmpfs)
    in: user
    volume: {emptyDir: {medium: Memory}}
    sees: {"make:777:~/file": "777", "text:~/file": made, "type:~": tmpfs}
  - spec: EmptyDir volumes pod should support shared volumes between containers
    sees: {"text:/files/foo/main/test.log": written}
  - spec: Variable Expansion should allow substituting values in a volume subpath
    sees: {"text:/files/foo/main/test.log": written}
  - spec: Variable Expansion should succeed in writing subpaths in container
    sees: {"text:/files/foo/main/test.log": written}

  # Parts of volumes.
  - spec: Subpath Atomic writer volumes should support subpaths with configmap pod
    sees: {"text:/by-path/config": value-1}
  - spec: Subpath Atomic writer volumes should support subpaths with configmap pod with mountPath of existing file
    sees: {"text:/etc/resolv.conf": value-1}
  - spec: Subpath Atomic writer volumes should support subpaths with downward pod
    sees: {"text:/by-path/downward/name": main}
  - spec: Subpath Atomic writer volumes should support subpaths with projected pod
    sees: {"text:/by-path/projected/data-1": value-1}
  - spec: Subpath Atomic writer volumes should support subpaths with secret pod
    sees: {"text:/by-path/secret": value-1}
  - spec: ImageVolume should succeed with pod and pull policy of Always
    volume: {image: {reference: trireme.local/hello:1, pullPolicy: IfNotPresent}}
    sees: {"mode:~/hello": "755"}

  # Variables.
  - spec: ConfigMap should be consumable via environment variable
    env: [{name: CONFIG_DATA_1, valueFrom: {configMapKeyRef: {name: data, key: data-1}}}]
    sees: {"env:CONFIG_DATA_1": value-1}
  - spec: ConfigMap should be consumable via the environment
    envFrom: [{configMapRef: {name: data}}, {prefix: p-, configMapRef: {name: data}}]
    sees: {"env:data-1": value-1, "env:p-data-2": value-2}
  - spec: ConfigMap should be consumable as environment variable names with various prefixes
    envFrom: [{prefix: 1-, configMapRef: {name: data}}, {prefix: "#!$%&", configMapRef: {name: data}}, {prefix: "a b.", configMapRef: {name: data}}]
    sees: {"env:1-data-1": value-1, "env:#!$%&data-1": value-1, "env:a b.data-1": value-1}
  - spec: Secrets should be consumable from pods in env vars
    env: [{name: SECRET_DATA, valueFrom: {secretKeyRef: {name: data, key: data-1}}}]
    sees: {"env:SECRET_DATA": value-1}
  - spec: Secrets should be consumable via the environment
    envFrom: [{prefix: s_, secretRef: {name: data}}]
    sees: {"env:s_data-1": value-1}
  - spec: Secrets should be consumable as environment variable names variable names with various prefixes
    envFrom: [{prefix: 2-, secretRef: {name: data}}, {prefix: "*/", secretRef: {name: data}}]
    sees: {"env:2-data-1": value-1, "env:*/data-1": value-1}
  - spec: Downward API should provide container's limits.cpu/memory and requests.cpu/memory as env vars
    in: limited
    env:
      - {name: CPU_LIMIT, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
      - {name: MEMORY_LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
      - {name: CPU_REQUEST, valueFrom: {resourceFieldRef: {resource: requests.cpu}}}
      - {name: MEMORY_REQUEST, valueFrom: {resourceFieldRef: {resource: requests.memory}}}
    sees: {"env:CPU_LIMIT": "2", "env:MEMORY_LIMIT": "67108864", "env:CPU_REQUEST": "1", "env:MEMORY_REQUEST": "33554432"}
  - spec: Downward API should provide default limits.cpu/memory from node allocatable
    env:
      - {name: CPU_LIMIT, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
      - {name: MEMORY_LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
    sees: {"env:CPU_LIMIT": "{node/node-1 /status/allocatable/cpu}", "env:MEMORY_LIMIT": "{node/node-1 /status/allocatable/memory}"}
  - spec: Downward API should provide host IP as an env var
    env: [{name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
    sees: {"env:HOST_IP": "{pod/main /status/hostIP}"}
  - spec: Downward API should provide hostIPs as an env var
    env: [{name: HOST_IPS, valueFrom: {fieldRef: {fieldPath: status.hostIPs}}}]
    sees: {"env:HOST_IPS": "{pod/main /status/hostIPs/0/ip}"}
  - spec: Downward API should provide pod UID as env vars
    env: [{name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
    sees: {"env:POD_UID": "{pod/main /metadata/uid}"}
  - spec: Downward API should provide pod name, namespace and IP address as env vars
    env:
      - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
      - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    sees: {"env:POD_NAME": main, "env:POD_NAMESPACE": default, "env:POD_IP": "{pod/main /status/podIP}"}
  - spec: Pods should contain environment variables for services
    sees:
      "env:FOOSERVICE_SERVICE_HOST": "{service/fooservice /spec/clusterIP}"
      "env:FOOSERVICE_SERVICE_PORT": "8765"
      "env:FOOSERVICE_PORT": "tcp://{service/fooservice /spec/clusterIP}:8765"
      "env:FOOSERVICE_PORT_8765_TCP_PORT": "8765"
      "env:FOOSERVICE_PORT_8765_TCP_PROTO": tcp
      "env:FOOSERVICE_PORT_8765_TCP": "tcp://{service/fooservice /spec/clusterIP}:8765"
      "env:FOOSERVICE_PORT_8765_TCP_ADDR": "{service/fooservice /spec/clusterIP}"
  - spec: Variable Expansion should allow composing env vars into new env vars
    env: [{name: FOO, value: foo-value}, {name: BAR, value: bar-value}, {name: FOOBAR, value: "$(FOO);;$(BAR);;$$(FOO);;$(ABSENT)"}]
    sees: {"env:FOOBAR": "foo-value;;bar-value;;$(FOO);;$(ABSENT)"}
  - spec: Variable Expansion should allow substituting values in a container's args
    in: user
    env: [{name: CHOICE, value: CHOSEN}, {name: CHOSEN, value: by arguments}]
    sees: {"env:$(CHOICE)": by arguments}
  - spec: Variable Expansion should allow substituting values in a container's command
    in: command
    env: [{name: MODE, value: look}]
    sees: {"env:MODE": look}
  - spec: Containers should be able to override the image's default command (container entrypoint)
    in: command
    sees: {"env:MODE": look}

  # Files that the node writes.
  - spec: Kubelet when scheduling an agnhost Pod with hostAliases should write entries to /etc/hosts
    sees: {"line:/etc/hosts:foo": 123.45.67.89 foo bar}
  - spec: KubeletManagedEtcHosts should test kubelet managed /etc/hosts file
    sees: {"line:/etc/hosts:Kubernetes-managed": "# Kubernetes-managed hosts file."}
  - spec: KubeletManagedEtcHosts should test kubelet managed /etc/hosts file
    in: own-hosts
    sees: {"line:/etc/hosts:123.45.67.89": ""}
  - spec: KubeletManagedEtcHosts should test kubelet managed /etc/hosts file
    in: host
    sees: {"line:/etc/hosts:host network": "# Kubernetes-managed hosts file (host network)."}

  # Identities and rights.
  - spec: Security Context When creating a container with runAsUser should run the container with uid 65534
    in: user
    sees: {"process:Uid": 1000 1000 1000 1000}
  - spec: Security Context When creating a pod with privileged should run the container as unprivileged when false
    sees: {"process:CapEff": 00000000a80425fb}
  - spec: Security Context When creating a pod with readOnlyRootFilesystem should run the container with writable rootfs when readOnlyRootFilesystem=false
    sees: {"make:644:/file": "644"}
  - spec: Kubelet when scheduling a read only busybox container should not write to root filesystem
    in: locked
    sees: {"make:644:/file": "error: Read-only file system (os error 30)"}
  - spec: Security Context should support container.SecurityContext.RunAsUser And container.SecurityContext.RunAsGroup
    in: locked
    sees: {"process:Uid": 1001 1001 1001 1001, "process:Gid": 2002 2002 2002 2002}
  - spec: Security Context should support pod.Spec.SecurityContext.RunAsUser And pod.Spec.SecurityContext.RunAsGroup
    in: group
    sees: {"process:Uid": 1001 1001 1001 1001, "process:Gid": 2002 2002 2002 2002, "process:Groups": 1001 2002}
  - spec: Security Context when creating containers with AllowPrivilegeEscalation should not allow privilege escalation when false
    in: locked
    sees: {"process:NoNewPrivs": "1"}
  - spec: Sysctls should support sysctls
    sees: {"text:/proc/sys/kernel/shm_rmid_forced": "1"}
