//! Roles and bindings that every cluster has, with the names and rules of Kubernetes 1.36.
//!
//! [`missing`] compares them with a cluster. Rules and subjects that administrators add stay, and those that they remove come
//! back when a server starts to lead, unless the object has the annotation [`AUTO_UPDATE`] with the value `false`.

use trireme_kinds::{
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    meta::v1::{LabelSelector, ObjectMeta},
    rbac::v1::{AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject},
};
use trireme_world::{World, controller::Write};

use super::{
    GROUP,
    controller_roles::{CONTROLLER_ROLES, PREFIX},
    rule::{covers, split},
};

/// Annotation that keeps an object from being completed.
pub const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";

/// Label of all default objects.
const BOOTSTRAPPING: (&str, &str) = ("kubernetes.io/bootstrapping", "rbac-defaults");

/// Prefix of the labels that add a role to `admin`, `edit` or `view`.
const AGGREGATE_TO: &str = "rbac.authorization.k8s.io/aggregate-to-";

/// A cluster role.
struct DefaultRole {
    name: &'static str,
    /// Role that gets the rules of this one; empty for none.
    aggregates_to: &'static str,
    /// Label of the roles whose rules this one gets; empty for none.
    aggregates: &'static str,
    /// One rule a line: verbs, API groups, resources and perhaps names; or verbs and paths. `core` is the core group, and
    /// `read`, `write` and `all` stand for several verbs. The line `events` allows to record events.
    rules: &'static str,
}

const fn role(name: &'static str, rules: &'static str) -> DefaultRole {
    DefaultRole {
        name,
        aggregates_to: "",
        aggregates: "",
        rules,
    }
}

const CLUSTER_ROLES: &[DefaultRole] = &[
    role("cluster-admin", "* * *\n* *"),
    DefaultRole {
        name: "admin",
        aggregates_to: "",
        aggregates: "admin",
        rules: "",
    },
    DefaultRole {
        name: "edit",
        aggregates_to: "admin",
        aggregates: "edit",
        rules: "",
    },
    DefaultRole {
        name: "view",
        aggregates_to: "edit",
        aggregates: "view",
        rules: "",
    },
    DefaultRole {
        name: "system:aggregate-to-admin",
        aggregates_to: "admin",
        aggregates: "",
        rules: "create authorization.k8s.io localsubjectaccessreviews
                all rbac.authorization.k8s.io rolebindings,roles",
    },
    DefaultRole {
        name: "system:aggregate-to-edit",
        aggregates_to: "edit",
        aggregates: "",
        rules: "read core pods/attach,pods/exec,pods/portforward,pods/proxy,secrets,services/proxy
                impersonate core serviceaccounts
                write core pods,pods/attach,pods/exec,pods/portforward,pods/proxy
                create core pods/eviction
                write core configmaps,persistentvolumeclaims,replicationcontrollers,replicationcontrollers/scale,secrets,serviceaccounts,services,services/proxy
                create core serviceaccounts/token
                write core,events.k8s.io events
                write apps daemonsets,deployments,deployments/rollback,deployments/scale,replicasets,replicasets/scale,statefulsets,statefulsets/scale
                write autoscaling horizontalpodautoscalers
                write batch cronjobs,jobs
                write extensions daemonsets,deployments,deployments/rollback,deployments/scale,ingresses,networkpolicies,replicasets,replicasets/scale,replicationcontrollers/scale
                write policy poddisruptionbudgets
                write networking.k8s.io ingresses,networkpolicies
                all coordination.k8s.io leases
                write resource.k8s.io resourceclaims,resourceclaimtemplates",
    },
    DefaultRole {
        name: "system:aggregate-to-view",
        aggregates_to: "view",
        aggregates: "",
        rules: "read core configmaps,endpoints,persistentvolumeclaims,persistentvolumeclaims/status,pods,replicationcontrollers,replicationcontrollers/scale,serviceaccounts,services,services/status
                read core bindings,limitranges,namespaces/status,pods/log,pods/status,replicationcontrollers/status,resourcequotas,resourcequotas/status
                read core namespaces
                read core,events.k8s.io events
                read discovery.k8s.io endpointslices
                read apps controllerrevisions,daemonsets,daemonsets/status,deployments,deployments/scale,deployments/status,replicasets,replicasets/scale,replicasets/status,statefulsets,statefulsets/scale,statefulsets/status
                read autoscaling horizontalpodautoscalers,horizontalpodautoscalers/status
                read batch cronjobs,cronjobs/status,jobs,jobs/status
                read extensions daemonsets,daemonsets/status,deployments,deployments/scale,deployments/status,ingresses,ingresses/status,networkpolicies,replicasets,replicasets/scale,replicasets/status,replicationcontrollers/scale
                read metrics.k8s.io nodes,pods
                read policy poddisruptionbudgets,poddisruptionbudgets/status
                read networking.k8s.io ingresses,ingresses/status,networkpolicies
                read resource.k8s.io resourceclaims,resourceclaims/status,resourceclaimtemplates",
    },
    role(
        "system:auth-delegator",
        "create authentication.k8s.io tokenreviews
         create authorization.k8s.io subjectaccessreviews",
    ),
    role(
        "system:basic-user",
        "create authorization.k8s.io selfsubjectaccessreviews,selfsubjectrulesreviews
         create authentication.k8s.io selfsubjectreviews",
    ),
    role(
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        "create certificates.k8s.io certificatesigningrequests/nodeclient",
    ),
    role(
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        "create certificates.k8s.io certificatesigningrequests/selfnodeclient",
    ),
    role(
        "system:certificates.k8s.io:kube-apiserver-client-approver",
        "approve certificates.k8s.io signers kubernetes.io/kube-apiserver-client",
    ),
    role(
        "system:certificates.k8s.io:kube-apiserver-client-kubelet-approver",
        "approve certificates.k8s.io signers kubernetes.io/kube-apiserver-client-kubelet",
    ),
    role(
        "system:certificates.k8s.io:kubelet-serving-approver",
        "approve certificates.k8s.io signers kubernetes.io/kubelet-serving",
    ),
    role(
        "system:certificates.k8s.io:legacy-unknown-approver",
        "approve certificates.k8s.io signers kubernetes.io/legacy-unknown",
    ),
    role(
        "system:cluster-trust-bundle-discovery",
        "read certificates.k8s.io clustertrustbundles",
    ),
    role(
        "system:discovery",
        "get /api,/api/*,/apis,/apis/*,/healthz,/livez,/openapi,/openapi/*,/readyz,/version,/version/",
    ),
    role(
        "system:heapster",
        "read core events,namespaces,nodes,pods
         read extensions deployments",
    ),
    role("system:kube-aggregator", "read core endpoints,services"),
    role(
        "system:kube-controller-manager",
        "create,patch,update core,events.k8s.io events
         create coordination.k8s.io leases
         get,update coordination.k8s.io leases kube-controller-manager
         create core secrets,serviceaccounts
         delete core secrets
         get core configmaps,namespaces,secrets,serviceaccounts
         update core secrets,serviceaccounts
         create authentication.k8s.io tokenreviews
         create authorization.k8s.io subjectaccessreviews
         list,watch * *
         create core serviceaccounts/token",
    ),
    role("system:kube-dns", "list,watch core endpoints,services"),
    role(
        "system:kube-scheduler",
        "create,patch,update core,events.k8s.io events
         create coordination.k8s.io leases
         get,list,update,watch coordination.k8s.io leases kube-scheduler
         all coordination.k8s.io leasecandidates
         read core nodes
         delete,get,list,watch core pods
         create core bindings,pods/binding
         patch,update core pods/status
         read core replicationcontrollers,services
         read apps,extensions replicasets
         read apps statefulsets
         read policy poddisruptionbudgets
         read core persistentvolumeclaims,persistentvolumes
         create authentication.k8s.io tokenreviews
         create authorization.k8s.io subjectaccessreviews
         read storage.k8s.io csinodes,volumeattachments,csidrivers,csistoragecapacities
         read core namespaces
         read resource.k8s.io deviceclasses,resourceslices
         get,list,patch,update,watch resource.k8s.io resourceclaims,resourceclaims/status
         patch,update resource.k8s.io resourceclaims/binding
         get,list,patch,update,watch core pods/finalizers",
    ),
    role(
        "system:kubelet-api-admin",
        "read core nodes
         proxy core nodes
         * core nodes/configz,nodes/healthz,nodes/log,nodes/metrics,nodes/pods,nodes/proxy,nodes/stats",
    ),
    role(
        "system:monitoring",
        "get /healthz,/healthz/*,/livez,/livez/*,/metrics,/metrics/slis,/readyz,/readyz/*
         get core nodes/metrics",
    ),
    role(
        "system:node",
        "create authentication.k8s.io tokenreviews
         create authorization.k8s.io localsubjectaccessreviews,subjectaccessreviews
         read core services
         create,get,list,watch core nodes
         patch,update core nodes/status
         patch,update core nodes
         create,patch,update core events
         read core pods
         create,delete core pods
         patch,update core pods/status
         create core pods/eviction
         read core configmaps,secrets
         get core persistentvolumeclaims,persistentvolumes
         get core endpoints
         create,get,list,watch certificates.k8s.io certificatesigningrequests
         create,delete,get,patch,update coordination.k8s.io leases
         get storage.k8s.io volumeattachments
         create core serviceaccounts/token
         get,patch,update core persistentvolumeclaims/status
         read storage.k8s.io csidrivers
         create,delete,get,patch,update storage.k8s.io csinodes
         read node.k8s.io runtimeclasses
         get resource.k8s.io resourceclaims
         deletecollection resource.k8s.io resourceslices
         read certificates.k8s.io clustertrustbundles",
    ),
    role(
        "system:node-bootstrapper",
        "create,get,list,watch certificates.k8s.io certificatesigningrequests",
    ),
    role(
        "system:node-problem-detector",
        "get core nodes
         patch core nodes/status
         create,patch,update core,events.k8s.io events",
    ),
    role(
        "system:node-proxier",
        "list,watch core endpoints,services
         read core nodes
         create,patch,update core,events.k8s.io events
         list,watch discovery.k8s.io endpointslices
         list,watch networking.k8s.io servicecidrs",
    ),
    role(
        "system:persistent-volume-provisioner",
        "create,delete,get,list,watch core persistentvolumes
         get,list,update,watch core persistentvolumeclaims
         read storage.k8s.io storageclasses
         watch core events
         create,patch,update core,events.k8s.io events",
    ),
    role(
        "system:public-info-viewer",
        "get /healthz,/livez,/readyz,/version,/version/",
    ),
    role(
        "system:service-account-issuer-discovery",
        "get /.well-known/openid-configuration,/.well-known/openid-configuration/,/openid/v1/jwks,/openid/v1/jwks/",
    ),
    role(
        "system:volume-scheduler",
        "get,list,patch,update,watch core persistentvolumes
         read storage.k8s.io storageclasses
         get,list,patch,update,watch core persistentvolumeclaims",
    ),
];

/// Cluster role bindings: the role, whose name they have, and its subjects. A subject is `Kind name`, or `ServiceAccount
/// namespace/name`.
const CLUSTER_ROLE_BINDINGS: &[(&str, &[&str])] = &[
    ("cluster-admin", &["Group system:masters"]),
    ("system:basic-user", &["Group system:authenticated"]),
    (
        "system:cluster-trust-bundle-discovery",
        &["Group system:serviceaccounts"],
    ),
    ("system:discovery", &["Group system:authenticated"]),
    (
        "system:kube-controller-manager",
        &["User system:kube-controller-manager"],
    ),
    ("system:kube-dns", &["ServiceAccount kube-system/kube-dns"]),
    ("system:kube-scheduler", &["User system:kube-scheduler"]),
    ("system:monitoring", &["Group system:monitoring"]),
    // The node authorizer decides about nodes.
    ("system:node", &[]),
    ("system:node-proxier", &["User system:kube-proxy"]),
    (
        "system:public-info-viewer",
        &["Group system:authenticated", "Group system:unauthenticated"],
    ),
    (
        "system:service-account-issuer-discovery",
        &["Group system:serviceaccounts"],
    ),
    ("system:volume-scheduler", &["User system:kube-scheduler"]),
];

/// Namespace, name and rules of roles.
const ROLES: &[(&str, &str, &str)] = &[(
    "kube-system",
    "extension-apiserver-authentication-reader",
    "read core configmaps extension-apiserver-authentication",
)];

/// Namespace, name, role and subjects of role bindings.
const ROLE_BINDINGS: &[(&str, &str, &str, &[&str])] = &[(
    "kube-system",
    "system::extension-apiserver-authentication-reader",
    "extension-apiserver-authentication-reader",
    &["User system:kube-controller-manager", "User system:kube-scheduler"],
)];

/// Returns the writes that complete the default roles and bindings of a cluster.
pub fn missing(world: &World) -> Vec<Write> {
    let mut writes = Vec::new();
    let controllers = CONTROLLER_ROLES.iter().map(|(name, rules)| ClusterRole {
        metadata: metadata("", &format!("{PREFIX}{name}")),
        rules: parse_rules(rules),
        aggregation_rule: None,
    });
    for wanted in CLUSTER_ROLES.iter().map(cluster_role).chain(controllers) {
        let complete = |role: &mut ClusterRole| {
            if wanted.aggregation_rule.is_some() {
                // A controller fills the rules.
                role.aggregation_rule.clone_from(&wanted.aggregation_rule);
            } else {
                add_rules(&mut role.rules, &wanted.rules);
            }
        };
        complete_or_create(world, wanted.clone(), complete, &mut writes);
    }
    for (namespace, name, rules) in ROLES {
        let wanted = Role {
            metadata: metadata(namespace, name),
            rules: parse_rules(rules),
        };
        let complete = |role: &mut Role| add_rules(&mut role.rules, &wanted.rules);
        complete_or_create(world, wanted.clone(), complete, &mut writes);
    }
    let bindings = CLUSTER_ROLE_BINDINGS.iter().map(|(role, subjects)| {
        let subjects = subjects.iter().map(|subject| parse_subject(subject));
        ((*role).to_owned(), subjects.collect())
    });
    let controllers = CONTROLLER_ROLES.iter().map(|(name, _)| {
        let account = parse_subject(&format!("ServiceAccount kube-system/{name}"));
        (format!("{PREFIX}{name}"), vec![account])
    });
    for (role, subjects) in bindings.chain(controllers) {
        let wanted = ClusterRoleBinding {
            metadata: metadata("", &role),
            subjects,
            role_ref: role_ref("ClusterRole", &role),
        };
        let complete = |binding: &mut ClusterRoleBinding| add_subjects(&mut binding.subjects, &wanted.subjects);
        complete_or_create(world, wanted.clone(), complete, &mut writes);
    }
    for (namespace, name, role, subjects) in ROLE_BINDINGS {
        let wanted = RoleBinding {
            metadata: metadata(namespace, name),
            subjects: subjects.iter().map(|subject| parse_subject(subject)).collect(),
            role_ref: role_ref("Role", role),
        };
        let complete = |binding: &mut RoleBinding| add_subjects(&mut binding.subjects, &wanted.subjects);
        complete_or_create(world, wanted.clone(), complete, &mut writes);
    }
    writes
}

fn complete_or_create<K: Kind>(world: &World, wanted: K, complete: impl Fn(&mut K), writes: &mut Vec<Write>) {
    let meta = metadata_of(&wanted);
    let key = ObjectKey::new(meta.namespace.as_str(), meta.name.as_str());
    let Some(stored) = world.get::<K>(&key) else {
        // An object that cannot be decoded exists.
        if !world.is_unreadable(&K::INFO, &key) {
            writes.push(Write::Create(Box::new(wanted)));
        }
        return;
    };
    let is_left_alone = metadata_of(stored).annotations.get(AUTO_UPDATE).map(String::as_str) == Some("false");
    let mut completed = stored.clone();
    complete(&mut completed);
    let own = completed.metadata_or_default();
    for (name, value) in &meta.labels {
        own.labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    if !is_left_alone && completed != *stored {
        writes.push(Write::Update(Box::new(completed)));
    }
}

fn add_rules(rules: &mut Vec<PolicyRule>, wanted: &[PolicyRule]) {
    for rule in wanted {
        let is_covered = split(rule).all(|part| rules.iter().any(|own| covers(own, &part)));
        if !is_covered {
            rules.push(rule.clone());
        }
    }
}

fn add_subjects(subjects: &mut Vec<Subject>, wanted: &[Subject]) {
    for subject in wanted {
        if !subjects.contains(subject) {
            subjects.push(subject.clone());
        }
    }
}

fn cluster_role(default: &DefaultRole) -> ClusterRole {
    let mut metadata = metadata("", default.name);
    let label = |name: &str| (format!("{AGGREGATE_TO}{name}"), "true".to_owned());
    if !default.aggregates_to.is_empty() {
        let (name, value) = label(default.aggregates_to);
        metadata.get_or_insert_default().labels.insert(name, value);
    }
    let selector = || LabelSelector {
        match_labels: [label(default.aggregates)].into(),
        ..LabelSelector::default()
    };
    ClusterRole {
        metadata,
        rules: parse_rules(default.rules),
        aggregation_rule: (!default.aggregates.is_empty()).then(|| AggregationRule {
            cluster_role_selectors: vec![selector()],
        }),
    }
}

fn metadata(namespace: &str, name: &str) -> Option<ObjectMeta> {
    let (label, value) = BOOTSTRAPPING;
    Some(ObjectMeta {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        labels: [(label.to_owned(), value.to_owned())].into(),
        annotations: [(AUTO_UPDATE.to_owned(), "true".to_owned())].into(),
        ..ObjectMeta::default()
    })
}

fn role_ref(kind: &str, name: &str) -> Option<RoleRef> {
    Some(RoleRef {
        api_group: GROUP.to_owned(),
        kind: kind.to_owned(),
        name: name.to_owned(),
    })
}

fn parse_subject(text: &str) -> Subject {
    let (kind, name) = text.split_once(' ').unwrap_or(("", text));
    let account = name.split_once('/').filter(|_| kind == "ServiceAccount");
    let (namespace, name) = account.unwrap_or(("", name));
    Subject {
        kind: kind.to_owned(),
        api_group: if account.is_some() {
            String::new()
        } else {
            GROUP.to_owned()
        },
        name: name.to_owned(),
        namespace: namespace.to_owned(),
    }
}

/// Parses the notation of [`DefaultRole::rules`].
fn parse_rules(text: &str) -> Vec<PolicyRule> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(parse_rule).collect()
}

fn parse_rule(line: &str) -> PolicyRule {
    let line = match line {
        "events" => "create,patch,update core,events.k8s.io events",
        line => line,
    };
    let list = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    let mut words = line.split_whitespace();
    let verbs = match words.next().unwrap_or_default() {
        "read" => list("get,list,watch"),
        "write" => list("create,delete,deletecollection,patch,update"),
        "all" => list("create,delete,deletecollection,get,list,patch,update,watch"),
        verbs => list(verbs),
    };
    let first = words.next().unwrap_or_default();
    let Some(resources) = words.next() else {
        return PolicyRule {
            verbs,
            non_resource_urls: list(first),
            ..PolicyRule::default()
        };
    };
    let group = |name: String| if name == "core" { String::new() } else { name };
    PolicyRule {
        verbs,
        api_groups: list(first).into_iter().map(group).collect(),
        resources: list(resources),
        resource_names: words.next().map(list).unwrap_or_default(),
        ..PolicyRule::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_apimachinery::field_error::FieldErrors;
    use trireme_controllers::{cluster_role_aggregation::ClusterRoleAggregation, harness::Harness};
    use trireme_kinds::object::Object;
    use trireme_proto::api::authentication::v1::UserInfo;
    use trireme_world::Mutation;

    use super::*;
    use crate::rbac::{Access, RbacIndex};

    fn created(write: Write) -> Box<dyn Object> {
        match write {
            Write::Create(object) | Write::Update(object) => object,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn every_default_is_valid_and_complete() {
        let mut world = World::new();
        for (revision, write) in (1..).zip(missing(&world)) {
            let mut object = created(write);
            let before = object.clone_object();
            object.set_defaults();
            assert!(object.is_equal(&*before), "{} has all defaults", before.metadata().name);
            let mut errors = FieldErrors::default();
            object.validate(&mut errors);
            let errors = errors.into_errors();
            assert!(errors.is_empty(), "{}: {errors:?}", before.metadata().name);
            world.apply(Mutation::Put(Arc::from(object)), revision);
        }
        assert!(missing(&world).is_empty(), "nothing is missing afterwards");
    }

    #[test]
    fn what_is_removed_comes_back_and_what_is_added_stays() {
        let mut world = World::new();
        let stored = |world: &World| {
            let key = ObjectKey::new("", "system:basic-user");
            world.get::<ClusterRole>(&key).cloned().expect("a role")
        };
        for (revision, write) in (1..).zip(missing(&world)) {
            world.apply(Mutation::Put(Arc::from(created(write))), revision);
        }
        let mut role = stored(&world);
        role.rules = parse_rules("get core pods");
        world.apply(Mutation::Put(Arc::new(role.clone())), 1000);
        for write in missing(&world) {
            world.apply(Mutation::Put(Arc::from(created(write))), 1001);
        }
        assert_eq!(stored(&world).rules.len(), 3);
        let annotations = &mut role.metadata.get_or_insert_default().annotations;
        annotations.insert(AUTO_UPDATE.into(), "false".into());
        world.apply(Mutation::Put(Arc::new(role)), 1002);
        assert!(missing(&world).is_empty());
    }

    #[test]
    fn editors_deploy_and_viewers_see_no_secrets() {
        let mut harness = Harness::with(vec![Box::new(ClusterRoleAggregation)], 1);
        for write in missing(&World::new()) {
            if let Some(role) = created(write).downcast_ref::<ClusterRole>() {
                harness.create(role.clone());
            }
        }
        harness.settle();
        let mut world = World::new();
        let mut index = RbacIndex::default();
        let mut put = |object: Arc<dyn Object>| {
            let revision = world.revision() + 1;
            index.apply(&world.apply(Mutation::Put(object), revision).expect("a change"));
        };
        for name in ["view", "edit", "admin"] {
            put(Arc::new(harness.get::<ClusterRole>("", name).clone()));
            put(Arc::new(RoleBinding {
                metadata: metadata("shop", name),
                subjects: vec![parse_subject(&format!("User {name}"))],
                role_ref: role_ref("ClusterRole", name),
            }));
        }
        for (verb, group, resource, allowed) in [
            ("get", "", "pods", "view edit admin"),
            ("list", "metrics.k8s.io", "pods", "view edit admin"),
            ("get", "", "secrets", "edit admin"),
            ("create", "apps", "deployments", "edit admin"),
            ("create", GROUP, "rolebindings", "admin"),
            ("create", "", "nodes", ""),
            ("update", "", "resourcequotas", ""),
        ] {
            for name in ["view", "edit", "admin"] {
                let user = UserInfo {
                    username: name.into(),
                    ..UserInfo::default()
                };
                let access = Access {
                    verb,
                    group,
                    resource,
                    namespace: "shop",
                    ..Access::default()
                };
                let expected = allowed.split(' ').any(|allowed| allowed == name);
                assert_eq!(
                    index.decide(&user, access).is_some(),
                    expected,
                    "{name} {verb} {resource}"
                );
            }
        }
    }
}
