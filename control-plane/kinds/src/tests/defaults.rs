//! Tests defaults of each kind.

use expect_test::{Expect, expect};
use serde_json::{Value, json};
use trireme_apimachinery::kind_info::api_version;

use super::{json_of, object, pod};
use crate::KINDS;
pub(super) use crate::testing::examples;

pub(super) fn check(given: &Value, expected: &Expect) {
    let mut object = object(given);
    object.set_defaults();
    let text = serde_json::to_string_pretty(&json_of(&*object)).expect("is JSON");
    expected.assert_eq(&text);
}

/// Returns the example of a kind.
pub(super) fn example(kind: &str) -> Value {
    examples()
        .into_iter()
        .find(|json| json["kind"] == kind)
        .unwrap_or_else(|| panic!("an example of {kind}"))
}

#[test]
fn examples_are_valid_objects_of_their_kind() {
    for (ops, json) in KINDS.iter().zip(examples()) {
        assert_eq!(json["apiVersion"], api_version(ops.info()));
        assert_eq!(json["kind"], ops.info().kind);
        assert_eq!(super::complaints(&json), "", "{json}");
    }
}

#[test]
fn defaulting_twice_is_defaulting_once() {
    for given in examples().into_iter().chain([full_pod()]) {
        let mut once = object(&given);
        once.set_defaults();
        // Encode and decode, as clients do.
        let mut twice = object(&json_of(&*once));
        twice.set_defaults();
        // Equal bytes mean that an update changes nothing.
        assert_eq!(json_of(&*twice), json_of(&*once));
        assert_eq!(twice.to_protobuf(), once.to_protobuf(), "{}", json_of(&*once));
    }
}

/// A pod in which every default applies.
fn full_pod() -> Value {
    pod(json!({
        "hostNetwork": true,
        "serviceAccount": "robot",
        "containers": [{
            "name": "main",
            "image": "web",
            "ports": [{"containerPort": 80}],
            "env": [
                {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
                {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}},
            ],
            "livenessProbe": {"httpGet": {"port": 80}},
            "readinessProbe": {"grpc": {"port": 80}, "periodSeconds": 3},
            "lifecycle": {"preStop": {"httpGet": {"port": "http"}}},
            "resources": {"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}},
        }],
        "initContainers": [{"name": "init", "image": "init:2"}],
        "ephemeralContainers": [{"name": "look", "image": "tools"}],
        "resources": {"limits": {"cpu": "2", "memory": "2Gi"}},
        "overhead": {"cpu": "100u"},
        "volumes": [
            {"name": "a"},
            {"name": "b", "secret": {"secretName": "s"}},
            {"name": "c", "configMap": {"name": "m"}},
            {"name": "d", "hostPath": {"path": "/d"}},
            {"name": "e", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}},
            {"name": "f", "downwardAPI": {"items": [
                {"path": "cpu", "resourceFieldRef": {"containerName": "main", "resource": "limits.cpu"}}]}},
            {"name": "g", "iscsi": {"targetPortal": "a", "iqn": "iqn.2015-02.example.com:test", "lun": 0}},
            {"name": "h", "rbd": {"monitors": ["a"], "image": "b"}},
            {"name": "i", "azureDisk": {"diskName": "a", "diskURI": "https://a"}},
            {"name": "j", "scaleIO": {"gateway": "a", "system": "b", "secretRef": {"name": "c"}}},
            {"name": "k", "ephemeral": {"volumeClaimTemplate": {"spec": {"accessModes": ["ReadWriteOnce"]}}}},
        ],
        "affinity": {
            "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1}]},
            "podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1}]},
        },
    }))
}

#[test]
fn pod_defaults() {
    check(
        &full_pod(),
        &expect![[r#"
            {
              "apiVersion": "v1",
              "kind": "Pod",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "affinity": {
                  "nodeAffinity": {
                    "preferredDuringSchedulingIgnoredDuringExecution": [
                      {
                        "preference": {},
                        "weight": 1
                      }
                    ]
                  },
                  "podAffinity": {
                    "preferredDuringSchedulingIgnoredDuringExecution": [
                      {
                        "podAffinityTerm": {
                          "topologyKey": ""
                        },
                        "weight": 1
                      }
                    ]
                  }
                },
                "containers": [
                  {
                    "env": [
                      {
                        "name": "NODE",
                        "valueFrom": {
                          "fieldRef": {
                            "apiVersion": "v1",
                            "fieldPath": "spec.nodeName"
                          }
                        }
                      },
                      {
                        "name": "CPU",
                        "valueFrom": {
                          "resourceFieldRef": {
                            "divisor": "0",
                            "resource": "limits.cpu"
                          }
                        }
                      }
                    ],
                    "image": "web",
                    "imagePullPolicy": "Always",
                    "lifecycle": {
                      "preStop": {
                        "httpGet": {
                          "path": "/",
                          "port": "http",
                          "scheme": "HTTP"
                        }
                      }
                    },
                    "livenessProbe": {
                      "failureThreshold": 3,
                      "httpGet": {
                        "path": "/",
                        "port": 80,
                        "scheme": "HTTP"
                      },
                      "periodSeconds": 10,
                      "successThreshold": 1,
                      "timeoutSeconds": 1
                    },
                    "name": "main",
                    "ports": [
                      {
                        "containerPort": 80,
                        "hostPort": 80,
                        "protocol": "TCP"
                      }
                    ],
                    "readinessProbe": {
                      "failureThreshold": 3,
                      "grpc": {
                        "port": 80,
                        "service": ""
                      },
                      "periodSeconds": 3,
                      "successThreshold": 1,
                      "timeoutSeconds": 1
                    },
                    "resources": {
                      "limits": {
                        "cpu": "1",
                        "memory": "1Gi"
                      },
                      "requests": {
                        "cpu": "500m",
                        "memory": "1Gi"
                      }
                    },
                    "terminationMessagePath": "/dev/termination-log",
                    "terminationMessagePolicy": "File"
                  }
                ],
                "dnsPolicy": "ClusterFirst",
                "enableServiceLinks": true,
                "ephemeralContainers": [
                  {
                    "image": "tools",
                    "imagePullPolicy": "Always",
                    "name": "look",
                    "resources": {},
                    "terminationMessagePath": "/dev/termination-log",
                    "terminationMessagePolicy": "File"
                  }
                ],
                "hostNetwork": true,
                "initContainers": [
                  {
                    "image": "init:2",
                    "imagePullPolicy": "IfNotPresent",
                    "name": "init",
                    "resources": {},
                    "terminationMessagePath": "/dev/termination-log",
                    "terminationMessagePolicy": "File"
                  }
                ],
                "overhead": {
                  "cpu": "1m"
                },
                "resources": {
                  "limits": {
                    "cpu": "2",
                    "memory": "2Gi"
                  },
                  "requests": {
                    "cpu": "500m",
                    "memory": "1Gi"
                  }
                },
                "restartPolicy": "Always",
                "schedulerName": "default-scheduler",
                "securityContext": {},
                "serviceAccount": "robot",
                "serviceAccountName": "robot",
                "terminationGracePeriodSeconds": 30,
                "volumes": [
                  {
                    "emptyDir": {},
                    "name": "a"
                  },
                  {
                    "name": "b",
                    "secret": {
                      "defaultMode": 420,
                      "secretName": "s"
                    }
                  },
                  {
                    "configMap": {
                      "defaultMode": 420,
                      "name": "m"
                    },
                    "name": "c"
                  },
                  {
                    "hostPath": {
                      "path": "/d",
                      "type": ""
                    },
                    "name": "d"
                  },
                  {
                    "name": "e",
                    "projected": {
                      "defaultMode": 420,
                      "sources": [
                        {
                          "serviceAccountToken": {
                            "expirationSeconds": 3600,
                            "path": "token"
                          }
                        }
                      ]
                    }
                  },
                  {
                    "downwardAPI": {
                      "defaultMode": 420,
                      "items": [
                        {
                          "path": "cpu",
                          "resourceFieldRef": {
                            "containerName": "main",
                            "divisor": "0",
                            "resource": "limits.cpu"
                          }
                        }
                      ]
                    },
                    "name": "f"
                  },
                  {
                    "iscsi": {
                      "iqn": "iqn.2015-02.example.com:test",
                      "iscsiInterface": "default",
                      "lun": 0,
                      "targetPortal": "a"
                    },
                    "name": "g"
                  },
                  {
                    "name": "h",
                    "rbd": {
                      "image": "b",
                      "keyring": "/etc/ceph/keyring",
                      "monitors": [
                        "a"
                      ],
                      "pool": "rbd",
                      "user": "admin"
                    }
                  },
                  {
                    "azureDisk": {
                      "cachingMode": "ReadWrite",
                      "diskName": "a",
                      "diskURI": "https://a",
                      "fsType": "ext4",
                      "kind": "Shared",
                      "readOnly": false
                    },
                    "name": "i"
                  },
                  {
                    "name": "j",
                    "scaleIO": {
                      "fsType": "xfs",
                      "gateway": "a",
                      "secretRef": {
                        "name": "c"
                      },
                      "storageMode": "ThinProvisioned",
                      "system": "b"
                    }
                  },
                  {
                    "ephemeral": {
                      "volumeClaimTemplate": {
                        "metadata": {},
                        "spec": {
                          "accessModes": [
                            "ReadWriteOnce"
                          ],
                          "resources": {},
                          "volumeMode": "Filesystem"
                        }
                      }
                    },
                    "name": "k"
                  }
                ]
              },
              "status": {}
            }"#]],
    );
}

#[test]
fn deployment_defaults() {
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [
        {"name": "main", "image": "web:1", "resources": {"limits": {"cpu": "1"}}}]}});
    let spec = json!({"selector": {"matchLabels": {"app": "web"}}, "template": template});
    check(
        &json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}),
        &expect![[r#"
        {
          "apiVersion": "apps/v1",
          "kind": "Deployment",
          "metadata": {
            "name": "web"
          },
          "spec": {
            "progressDeadlineSeconds": 600,
            "replicas": 1,
            "revisionHistoryLimit": 10,
            "selector": {
              "matchLabels": {
                "app": "web"
              }
            },
            "strategy": {
              "rollingUpdate": {
                "maxSurge": "25%",
                "maxUnavailable": "25%"
              },
              "type": "RollingUpdate"
            },
            "template": {
              "metadata": {
                "labels": {
                  "app": "web"
                }
              },
              "spec": {
                "containers": [
                  {
                    "image": "web:1",
                    "imagePullPolicy": "IfNotPresent",
                    "name": "main",
                    "resources": {
                      "limits": {
                        "cpu": "1"
                      }
                    },
                    "terminationMessagePath": "/dev/termination-log",
                    "terminationMessagePolicy": "File"
                  }
                ],
                "dnsPolicy": "ClusterFirst",
                "restartPolicy": "Always",
                "schedulerName": "default-scheduler",
                "securityContext": {},
                "terminationGracePeriodSeconds": 30
              }
            }
          },
          "status": {}
        }"#]],
    );
}

#[test]
fn ports_of_the_host_are_filled_in_for_pods_but_not_for_templates() {
    let spec = json!({"hostNetwork": true, "containers": [{"name": "main", "ports": [{"containerPort": 80}]}]});
    let port = |given: &Value, path: &str| {
        let mut object = object(given);
        object.set_defaults();
        json_of(&*object).pointer(path).expect("a port")["hostPort"].clone()
    };
    let template = json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": spec}}});
    assert_eq!(port(&pod(spec), "/spec/containers/0/ports/0"), json!(80));
    assert_eq!(port(&template, "/spec/template/spec/containers/0/ports/0"), Value::Null);
}

#[test]
fn recreate_has_no_rolling_update() {
    let given = json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"replicas": 0, "strategy": {"type": "Recreate"}}});
    let mut deployment = object(&given);
    deployment.set_defaults();
    let spec = &json_of(&*deployment)["spec"];
    assert_eq!(
        (&spec["strategy"], &spec["replicas"]),
        (&json!({"type": "Recreate"}), &json!(0))
    );
}

#[test]
fn replication_controller_takes_labels_and_selector_from_its_template() {
    let mut controller = object(&example("ReplicationController"));
    controller.set_defaults();
    let json = json_of(&*controller);
    assert_eq!(json["spec"]["selector"], json!({"app": "web"}));
    assert_eq!(json["metadata"]["labels"], json!({"app": "web"}));
    assert_eq!(json["spec"]["replicas"], json!(1));
}

#[test]
fn new_workload_defaults() {
    for (kind, expected) in [
        (
            "DaemonSet",
            expect![[r#"
            {
              "apiVersion": "apps/v1",
              "kind": "DaemonSet",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "revisionHistoryLimit": 10,
                "selector": {
                  "matchLabels": {
                    "app": "web"
                  }
                },
                "template": {
                  "metadata": {
                    "labels": {
                      "app": "web"
                    }
                  },
                  "spec": {
                    "containers": [
                      {
                        "image": "web:1",
                        "imagePullPolicy": "IfNotPresent",
                        "name": "main",
                        "resources": {},
                        "terminationMessagePath": "/dev/termination-log",
                        "terminationMessagePolicy": "File"
                      }
                    ],
                    "dnsPolicy": "ClusterFirst",
                    "restartPolicy": "Always",
                    "schedulerName": "default-scheduler",
                    "securityContext": {},
                    "terminationGracePeriodSeconds": 30
                  }
                },
                "updateStrategy": {
                  "rollingUpdate": {
                    "maxSurge": 0,
                    "maxUnavailable": 1
                  },
                  "type": "RollingUpdate"
                }
              },
              "status": {
                "currentNumberScheduled": 0,
                "desiredNumberScheduled": 0,
                "numberMisscheduled": 0,
                "numberReady": 0
              }
            }"#]],
        ),
        (
            "StatefulSet",
            expect![[r#"
            {
              "apiVersion": "apps/v1",
              "kind": "StatefulSet",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "persistentVolumeClaimRetentionPolicy": {
                  "whenDeleted": "Retain",
                  "whenScaled": "Retain"
                },
                "podManagementPolicy": "OrderedReady",
                "replicas": 1,
                "revisionHistoryLimit": 10,
                "selector": {
                  "matchLabels": {
                    "app": "web"
                  }
                },
                "serviceName": "web",
                "template": {
                  "metadata": {
                    "labels": {
                      "app": "web"
                    }
                  },
                  "spec": {
                    "containers": [
                      {
                        "image": "web:1",
                        "imagePullPolicy": "IfNotPresent",
                        "name": "main",
                        "resources": {},
                        "terminationMessagePath": "/dev/termination-log",
                        "terminationMessagePolicy": "File",
                        "volumeMounts": [
                          {
                            "mountPath": "/data",
                            "name": "data"
                          }
                        ]
                      }
                    ],
                    "dnsPolicy": "ClusterFirst",
                    "restartPolicy": "Always",
                    "schedulerName": "default-scheduler",
                    "securityContext": {},
                    "terminationGracePeriodSeconds": 30
                  }
                },
                "updateStrategy": {
                  "rollingUpdate": {
                    "maxUnavailable": 1,
                    "partition": 0
                  },
                  "type": "RollingUpdate"
                },
                "volumeClaimTemplates": [
                  {
                    "apiVersion": "v1",
                    "kind": "PersistentVolumeClaim",
                    "metadata": {
                      "name": "data"
                    },
                    "spec": {
                      "accessModes": [
                        "ReadWriteOnce"
                      ],
                      "resources": {
                        "requests": {
                          "storage": "1Gi"
                        }
                      },
                      "volumeMode": "Filesystem"
                    },
                    "status": {
                      "phase": "Pending"
                    }
                  }
                ]
              },
              "status": {
                "availableReplicas": 0,
                "replicas": 0
              }
            }"#]],
        ),
        (
            "CronJob",
            expect![[r#"
            {
              "apiVersion": "batch/v1",
              "kind": "CronJob",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "concurrencyPolicy": "Allow",
                "failedJobsHistoryLimit": 1,
                "jobTemplate": {
                  "metadata": {},
                  "spec": {
                    "template": {
                      "metadata": {
                        "labels": {
                          "app": "web"
                        }
                      },
                      "spec": {
                        "containers": [
                          {
                            "image": "web:1",
                            "imagePullPolicy": "IfNotPresent",
                            "name": "main",
                            "resources": {},
                            "terminationMessagePath": "/dev/termination-log",
                            "terminationMessagePolicy": "File"
                          }
                        ],
                        "dnsPolicy": "ClusterFirst",
                        "restartPolicy": "OnFailure",
                        "schedulerName": "default-scheduler",
                        "securityContext": {},
                        "terminationGracePeriodSeconds": 30
                      }
                    }
                  }
                },
                "schedule": "*/5 * * * *",
                "successfulJobsHistoryLimit": 3,
                "suspend": false
              },
              "status": {}
            }"#]],
        ),
        (
            "Job",
            expect![[r#"
            {
              "apiVersion": "batch/v1",
              "kind": "Job",
              "metadata": {
                "labels": {
                  "app": "web"
                },
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "backoffLimit": 6,
                "completionMode": "NonIndexed",
                "completions": 1,
                "manualSelector": false,
                "parallelism": 1,
                "podReplacementPolicy": "TerminatingOrFailed",
                "suspend": false,
                "template": {
                  "metadata": {
                    "labels": {
                      "app": "web"
                    }
                  },
                  "spec": {
                    "containers": [
                      {
                        "image": "web:1",
                        "imagePullPolicy": "IfNotPresent",
                        "name": "main",
                        "resources": {},
                        "terminationMessagePath": "/dev/termination-log",
                        "terminationMessagePolicy": "File"
                      }
                    ],
                    "dnsPolicy": "ClusterFirst",
                    "restartPolicy": "OnFailure",
                    "schedulerName": "default-scheduler",
                    "securityContext": {},
                    "terminationGracePeriodSeconds": 30
                  }
                }
              },
              "status": {}
            }"#]],
        ),
        (
            "HorizontalPodAutoscaler",
            expect![[r#"
            {
              "apiVersion": "autoscaling/v2",
              "kind": "HorizontalPodAutoscaler",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "behavior": {
                  "scaleDown": {
                    "policies": [
                      {
                        "periodSeconds": 15,
                        "type": "Percent",
                        "value": 100
                      }
                    ],
                    "selectPolicy": "Max",
                    "stabilizationWindowSeconds": 60
                  },
                  "scaleUp": {
                    "policies": [
                      {
                        "periodSeconds": 15,
                        "type": "Pods",
                        "value": 4
                      },
                      {
                        "periodSeconds": 15,
                        "type": "Percent",
                        "value": 100
                      }
                    ],
                    "selectPolicy": "Max",
                    "stabilizationWindowSeconds": 0
                  }
                },
                "maxReplicas": 5,
                "metrics": [
                  {
                    "resource": {
                      "name": "cpu",
                      "target": {
                        "averageUtilization": 80,
                        "type": "Utilization"
                      }
                    },
                    "type": "Resource"
                  }
                ],
                "minReplicas": 1,
                "scaleTargetRef": {
                  "apiVersion": "apps/v1",
                  "kind": "Deployment",
                  "name": "web"
                }
              },
              "status": {
                "currentMetrics": [],
                "desiredReplicas": 0
              }
            }"#]],
        ),
        (
            "PodDisruptionBudget",
            expect![[r#"
            {
              "apiVersion": "policy/v1",
              "kind": "PodDisruptionBudget",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "minAvailable": "50%",
                "selector": {
                  "matchLabels": {
                    "app": "web"
                  }
                }
              },
              "status": {
                "currentHealthy": 0,
                "desiredHealthy": 0,
                "disruptionsAllowed": 0,
                "expectedPods": 0
              }
            }"#]],
        ),
        (
            "PriorityClass",
            expect![[r#"
            {
              "apiVersion": "scheduling.k8s.io/v1",
              "kind": "PriorityClass",
              "metadata": {
                "name": "high"
              },
              "preemptionPolicy": "PreemptLowerPriority",
              "value": 1000
            }"#]],
        ),
    ] {
        check(&example(kind), &expected);
    }
}

#[test]
fn jobs_are_filled_up_by_what_they_say() {
    let job = |spec: Value| {
        let mut given = example("Job");
        json_patch::merge(&mut given, &json!({"spec": spec}));
        let mut job = object(&given);
        job.set_defaults();
        json_of(&*job)["spec"].clone()
    };
    for (spec, field, expected) in [
        (json!({}), "completions", json!(1)),
        (json!({"parallelism": 3}), "completions", json!(null)),
        (json!({"completions": 3}), "parallelism", json!(1)),
        (json!({}), "backoffLimit", json!(6)),
        (json!({"backoffLimitPerIndex": 1}), "backoffLimit", json!(i32::MAX)),
        (json!({}), "podReplacementPolicy", json!("TerminatingOrFailed")),
        (
            json!({"podFailurePolicy": {"rules": []}}),
            "podReplacementPolicy",
            json!("Failed"),
        ),
    ] {
        assert_eq!(job(spec.clone())[field], expected, "{spec} {field}");
    }
    let policy = json!({"podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "A"}]}]}});
    let status = &job(policy)["podFailurePolicy"]["rules"][0]["onPodConditions"][0]["status"];
    assert_eq!(*status, json!("True"));
}

#[test]
fn strategies_without_a_rolling_update_get_none() {
    for kind in ["DaemonSet", "StatefulSet"] {
        let mut given = example(kind);
        given["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
        let mut set = object(&given);
        set.set_defaults();
        assert_eq!(
            json_of(&*set)["spec"]["updateStrategy"],
            json!({"type": "OnDelete"}),
            "{kind}"
        );
    }
}

#[test]
fn stateful_sets_that_name_their_strategy_get_no_parameters() {
    let mut given = example("StatefulSet");
    given["spec"]["updateStrategy"] = json!({"type": "RollingUpdate"});
    let mut set = object(&given);
    set.set_defaults();
    assert_eq!(
        json_of(&*set)["spec"]["updateStrategy"],
        json!({"type": "RollingUpdate"})
    );
}

#[test]
fn service_defaults() {
    let service =
        |spec: Value| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec});
    check(
        &service(json!({"ports": [{"port": 80}]})),
        &expect![[r#"
        {
          "apiVersion": "v1",
          "kind": "Service",
          "metadata": {
            "name": "web"
          },
          "spec": {
            "internalTrafficPolicy": "Cluster",
            "ipFamilies": [
              "IPv4"
            ],
            "ipFamilyPolicy": "SingleStack",
            "ports": [
              {
                "port": 80,
                "protocol": "TCP",
                "targetPort": 80
              }
            ],
            "sessionAffinity": "None",
            "type": "ClusterIP"
          },
          "status": {
            "loadBalancer": {}
          }
        }"#]],
    );
    check(
        &service(
            json!({"type": "LoadBalancer", "sessionAffinity": "ClientIP", "ports": [{"port": 80, "targetPort": "http"}]}),
        ),
        &expect![[r#"
            {
              "apiVersion": "v1",
              "kind": "Service",
              "metadata": {
                "name": "web"
              },
              "spec": {
                "allocateLoadBalancerNodePorts": true,
                "externalTrafficPolicy": "Cluster",
                "internalTrafficPolicy": "Cluster",
                "ipFamilies": [
                  "IPv4"
                ],
                "ipFamilyPolicy": "SingleStack",
                "ports": [
                  {
                    "port": 80,
                    "protocol": "TCP",
                    "targetPort": "http"
                  }
                ],
                "sessionAffinity": "ClientIP",
                "sessionAffinityConfig": {
                  "clientIP": {
                    "timeoutSeconds": 10800
                  }
                },
                "type": "LoadBalancer"
              },
              "status": {
                "loadBalancer": {}
              }
            }"#]],
    );
    check(
        &service(json!({"clusterIP": "None"})),
        &expect![[r#"
        {
          "apiVersion": "v1",
          "kind": "Service",
          "metadata": {
            "name": "web"
          },
          "spec": {
            "clusterIP": "None",
            "clusterIPs": [
              "None"
            ],
            "internalTrafficPolicy": "Cluster",
            "ipFamilies": [
              "IPv4",
              "IPv6"
            ],
            "ipFamilyPolicy": "RequireDualStack",
            "sessionAffinity": "None",
            "type": "ClusterIP"
          },
          "status": {
            "loadBalancer": {}
          }
        }"#]],
    );
    check(
        &service(json!({"type": "ExternalName", "externalName": "example.com"})),
        &expect![[r#"
        {
          "apiVersion": "v1",
          "kind": "Service",
          "metadata": {
            "name": "web"
          },
          "spec": {
            "externalName": "example.com",
            "sessionAffinity": "None",
            "type": "ExternalName"
          },
          "status": {
            "loadBalancer": {}
          }
        }"#]],
    );
}

#[test]
fn other_defaults() {
    for (kind, expected) in [
        (
            "LimitRange",
            expect![[r#"
            {
              "apiVersion": "v1",
              "kind": "LimitRange",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "spec": {
                "limits": [
                  {
                    "default": {
                      "cpu": "2"
                    },
                    "defaultRequest": {
                      "cpu": "2",
                      "memory": "1Mi"
                    },
                    "max": {
                      "cpu": "2"
                    },
                    "min": {
                      "cpu": "100m",
                      "memory": "1Mi"
                    },
                    "type": "Container"
                  }
                ]
              }
            }"#]],
        ),
        (
            "Namespace",
            expect![[r#"
            {
              "apiVersion": "v1",
              "kind": "Namespace",
              "metadata": {
                "labels": {
                  "kubernetes.io/metadata.name": "shop"
                },
                "name": "shop"
              },
              "spec": {},
              "status": {
                "phase": "Active"
              }
            }"#]],
        ),
        (
            "Node",
            expect![[r#"
            {
              "apiVersion": "v1",
              "kind": "Node",
              "metadata": {
                "name": "n1"
              },
              "spec": {},
              "status": {
                "allocatable": {
                  "cpu": "2"
                },
                "capacity": {
                  "cpu": "2"
                },
                "daemonEndpoints": {
                  "kubeletEndpoint": {
                    "Port": 0
                  }
                },
                "nodeInfo": {
                  "architecture": "",
                  "bootID": "",
                  "containerRuntimeVersion": "",
                  "kernelVersion": "",
                  "kubeProxyVersion": "",
                  "kubeletVersion": "",
                  "machineID": "",
                  "operatingSystem": "",
                  "osImage": "",
                  "systemUUID": ""
                }
              }
            }"#]],
        ),
        (
            "Secret",
            expect![[r#"
            {
              "apiVersion": "v1",
              "data": {
                "a": "MQ==",
                "b": "Mg=="
              },
              "kind": "Secret",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "type": "Opaque"
            }"#]],
        ),
        (
            "EndpointSlice",
            expect![[r#"
            {
              "addressType": "IPv4",
              "apiVersion": "discovery.k8s.io/v1",
              "endpoints": [
                {
                  "addresses": [
                    "10.0.0.1"
                  ],
                  "conditions": {}
                }
              ],
              "kind": "EndpointSlice",
              "metadata": {
                "name": "web",
                "namespace": "shop"
              },
              "ports": [
                {
                  "name": "",
                  "port": 80,
                  "protocol": "TCP"
                }
              ]
            }"#]],
        ),
    ] {
        check(&example(kind), &expected);
    }
}
