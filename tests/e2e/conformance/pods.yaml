# The course of pods: specs of Kubernetes' conformance suite, by their names there.
#
# Each spec has a pod of its own, whose first container has the example's image unless it says otherwise. `becomes` has values that
# the pod's fields reach, `stays` those that they still have when all pods are that far. `logs` is a line of the containers' output,
# `refused` a part of the message with which the pod is not accepted.

# Order and restarts.
- spec: InitContainer should invoke init containers on a RestartAlways pod
  pod: {initContainers: [{name: one, args: [exit, "0"]}, {name: two, args: [exit, "0"]}], containers: [{args: [pause]}]}
  becomes: {/status/phase: Running, /status/initContainerStatuses/1/state/terminated/reason: Completed}
- spec: InitContainer should invoke init containers on a RestartNever pod
  pod: {restartPolicy: Never, initContainers: [{name: one, args: [exit, "0"]}, {name: two, args: [exit, "0"]}], containers: [{args: [exit, "0"]}]}
  becomes: {/status/phase: Succeeded}
- spec: InitContainer should not start app containers and fail the pod if init containers fail on a RestartNever pod
  pod: {restartPolicy: Never, initContainers: [{name: one, args: [exit, "1"]}], containers: [{args: [pause]}]}
  becomes: {/status/phase: Failed, /status/containerStatuses/0/state/waiting/reason: PodInitializing}
- spec: InitContainer should not start app containers if init containers fail on a RestartAlways pod
  pod: {initContainers: [{name: one, args: [exit, "1"]}, {name: two, args: [exit, "0"]}], containers: [{args: [pause]}]}
  becomes: {/status/initContainerStatuses/0/lastState/terminated/exitCode: 1}
  stays: {/status/phase: Pending, /status/initContainerStatuses/1/started: false, /status/containerStatuses/0/started: false}
- spec: Container Runtime blackbox test when starting a container that exits should run with the expected status
  pod: {containers: [{args: [exit, "0"]}]}
  becomes: {/status/containerStatuses/0/lastState/terminated/reason: Completed}
  stays: {/status/phase: Running}
- spec: Container Runtime blackbox test when starting a container that exits should run with the expected status
  pod: {restartPolicy: OnFailure, containers: [{args: [exit, "1"]}]}
  becomes: {/status/containerStatuses/0/lastState/terminated/reason: Error}
  stays: {/status/phase: Running}
- spec: Kubelet when scheduling a busybox command that always fails in a pod should have an terminated reason
  pod: {restartPolicy: Never, containers: [{args: [exit, "1"]}]}
  becomes: {/status/phase: Failed, /status/containerStatuses/0/state/terminated/reason: Error}
  stays: {/status/containerStatuses/0/restartCount: 0}
- spec: Kubelet when scheduling a busybox command in a pod should print the output to logs
  pod: {restartPolicy: Never, containers: [{args: [log, "1"]}]}
  becomes: {/status/phase: Succeeded}
  logs: line 1
- spec: Pods should allow activeDeadlineSeconds to be updated
  pod: {activeDeadlineSeconds: 1, containers: [{args: [pause]}]}
  becomes: {/status/phase: Failed, /status/reason: DeadlineExceeded}

# Last words.
- spec: Container Runtime blackbox test on terminated container should report termination message as empty when pod succeeds and TerminationMessagePolicy FallbackToLogsOnError is set
  pod: {restartPolicy: Never, containers: [{args: [log, "1"], terminationMessagePolicy: FallbackToLogsOnError}]}
  becomes: {/status/phase: Succeeded, /status/containerStatuses/0/state/terminated/message: null}
- spec: Container Runtime blackbox test on terminated container should report termination message from file when pod succeeds and TerminationMessagePolicy FallbackToLogsOnError is set
  pod: {restartPolicy: Never, containers: [{args: [write, /dev/termination-log, DONE], terminationMessagePolicy: FallbackToLogsOnError}]}
  becomes: {/status/containerStatuses/0/state/terminated/message: DONE}
- spec: Container Runtime blackbox test on terminated container should report termination message from log output if TerminationMessagePolicy FallbackToLogsOnError is set
  pod: {restartPolicy: Never, containers: [{args: [child, exit, many], terminationMessagePolicy: FallbackToLogsOnError}]}
  becomes: {/status/phase: Failed}
  logs: "{/status/containerStatuses/0/state/terminated/message}"
- spec: Container Runtime blackbox test on terminated container should report termination message if TerminationMessagePath is set as non-root user and at a non-default path
  pod: {restartPolicy: Never, containers: [{args: [write, /dev/termination-custom-log, DONE], terminationMessagePath: /dev/termination-custom-log, securityContext: {runAsUser: 1000}}]}
  becomes: {/status/containerStatuses/0/state/terminated/message: DONE}

# Hooks and probes.
- spec: Container Lifecycle Hook when create a pod with lifecycle hook should execute poststart exec hook properly
  pod: {restartPolicy: Never, containers: [{args: [pause], lifecycle: {postStart: {exec: {command: [/hello, write, /started, done]}}}, readinessProbe: {exec: {command: [/hello, exists, /started]}, periodSeconds: 1, timeoutSeconds: 30}}]}
  becomes: {/status/containerStatuses/0/ready: true}
- spec: Container Lifecycle Hook when create a pod with lifecycle hook should execute poststart http hook properly
  # The request is not repeated, so another container answers it that is certainly up.
  pod:
    initContainers: [{name: server, restartPolicy: Always, startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 60}}]
    containers: [{args: [pause], lifecycle: {postStart: {httpGet: {path: /healthz, port: 8080}}}}]
  becomes: {/status/containerStatuses/0/started: true}
  logs: GET /healthz 200 OK
- spec: Container Lifecycle Hook when create a pod with lifecycle hook should execute prestop exec hook properly
  pod:
    containers:
      - args: [pause]
        lifecycle: {preStop: {exec: {command: [/hello, write, /dev/termination-log, stopping]}}}
        livenessProbe: {exec: {command: [/hello, exit, "1"]}, periodSeconds: 1, failureThreshold: 1}
  becomes: {/status/containerStatuses/0/lastState/terminated/message: stopping}
- spec: Probing container should be restarted with a exec "cat /tmp/health" liveness probe
  pod: {containers: [{args: [pause], livenessProbe: {exec: {command: [/hello, cat, /health]}, periodSeconds: 1, failureThreshold: 1}}]}
  becomes: {/status/containerStatuses/0/restartCount: 1}
- spec: Probing container should be restarted with a /healthz http liveness probe
  pod: {containers: [{livenessProbe: {httpGet: {path: /absent, port: 8080}, periodSeconds: 1, failureThreshold: 1}}]}
  becomes: {/status/containerStatuses/0/restartCount: 1}
- spec: Probing container should be restarted with a GRPC liveness probe
  pod: {containers: [{args: [pause], livenessProbe: {grpc: {port: 2333}, periodSeconds: 1, failureThreshold: 1}}]}
  becomes: {/status/containerStatuses/0/restartCount: 1}
- spec: Probing container should *not* be restarted with a /healthz http liveness probe
  pod:
    containers:
      - livenessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
        startupProbe: {exec: {command: [/hello, fetch, "http://127.0.0.1:8080/healthz"]}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 60}
  becomes: {/status/containerStatuses/0/ready: true}
  stays: {/status/containerStatuses/0/restartCount: 0}
- spec: Probing container with readiness probe that fails should never be ready and never restart
  pod: {containers: [{args: [pause], readinessProbe: {exec: {command: [/hello, exit, "1"]}, periodSeconds: 1}}]}
  becomes: {/status/phase: Running}
  stays: {/status/containerStatuses/0/ready: false, /status/containerStatuses/0/restartCount: 0}

# Resources.
- spec: Pods Extended Pods Set QOS Class should be set on Pods with matching resource requests and limits for memory and cpu
  pod: {containers: [{args: [pause], resources: {requests: {cpu: 10m, memory: 20Mi}, limits: {cpu: 10m, memory: 20Mi}}}]}
  becomes: {/status/phase: Running, /status/qosClass: Guaranteed}
- spec: Pod Level Resources should support pod-level resource limits and requests specification
  pod: {resources: {limits: {cpu: 10m, memory: 20Mi}}, containers: [{args: [pause]}]}
  becomes: {/status/phase: Running, /status/qosClass: Guaranteed, /spec/resources/requests/memory: 20Mi}

# Pods that cannot run.
- spec: Variable Expansion should fail substituting values in a volume subpath with absolute path
  pod:
    containers: [{args: [pause], env: [{name: PLACE, value: /tmp}], volumeMounts: [{name: files, mountPath: /files, subPathExpr: $(PLACE)}]}]
    volumes: [{name: files, emptyDir: {}}]
  becomes: {/status/containerStatuses/0/state/waiting/reason: CreateContainerConfigError}
- spec: Variable Expansion should fail substituting values in a volume subpath with backticks
  pod:
    containers: [{args: [pause], env: [{name: PLACE, value: ..}], volumeMounts: [{name: files, mountPath: /files, subPathExpr: $(PLACE)}]}]
    volumes: [{name: files, emptyDir: {}}]
  becomes: {/status/containerStatuses/0/state/waiting/reason: CreateContainerConfigError}
- spec: RuntimeClass should reject a Pod requesting a non-existent RuntimeClass
  pod: {runtimeClassName: nonexistent, containers: [{args: [pause]}]}
  refused: RuntimeClass "nonexistent" not found
- spec: Sysctls should reject invalid sysctls
  pod: {securityContext: {sysctls: [{name: foo-, value: bar}, {name: kernel.shmmax, value: "100000000"}, {name: safe-and-unsafe, value: "100000000"}, {name: bar.., value: "42"}]}, containers: [{args: [pause]}]}
  refused: "spec.securityContext.sysctls[0].name"

# Bad input. These are not from the suite.
- spec: An image that does not exist
  pod: {containers: [{image: "trireme.local/absent:1", imagePullPolicy: Never}]}
  becomes: {/status/containerStatuses/0/state/waiting/reason: ErrImageNeverPull}
- spec: A command that is not there
  pod: {restartPolicy: Never, containers: [{command: [/absent]}]}
  becomes: {/status/phase: Failed, /status/containerStatuses/0/state/terminated/reason: StartError}
- spec: A volume whose source is missing
  pod: {containers: [{args: [pause], volumeMounts: [{name: files, mountPath: /files}]}], volumes: [{name: files, configMap: {name: absent}}]}
  becomes: {/status/containerStatuses/0/state/waiting/reason: ContainerCreating}
  stays: {/status/phase: Pending}
- spec: A volume of huge pages
  pod: {containers: [{args: [pause]}], volumes: [{name: pages, emptyDir: {medium: HugePages}}]}
  becomes: {/status/containerStatuses/0/state/waiting/message: "volume \"pages\": the medium HugePages needs huge pages of its size; add a limit such as hugepages-2Mi to a container"}
- spec: Security settings that contradict each other
  pod: {securityContext: {runAsNonRoot: true}, containers: [{args: [pause], securityContext: {runAsUser: 0}}]}
  becomes: {/status/containerStatuses/0/state/waiting/reason: CreateContainerConfigError}
- spec: A probe that never answers, of a container that ignores SIGTERM
  pod:
    terminationGracePeriodSeconds: 1
    containers: [{args: [child, sleep, "3600"], livenessProbe: {exec: {command: [/hello, sleep, "3600"]}, periodSeconds: 1, failureThreshold: 1}}]
  becomes: {/status/containerStatuses/0/lastState/terminated/exitCode: 137}
