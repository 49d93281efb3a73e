//! Flow schemas and priority levels that every cluster has, with the names and values of Kubernetes 1.36.

use trireme_proto::api::{
    flowcontrol::v1::{
        ExemptPriorityLevelConfiguration, FlowDistinguisherMethod, FlowSchema, FlowSchemaSpec, GroupSubject,
        LimitResponse, LimitedPriorityLevelConfiguration, NonResourcePolicyRule, PolicyRulesWithSubjects,
        PriorityLevelConfiguration, PriorityLevelConfigurationReference, PriorityLevelConfigurationSpec,
        QueuingConfiguration, ResourcePolicyRule, ServiceAccountSubject, Subject, UserSubject,
    },
    meta::v1::ObjectMeta,
};

/// Annotation of objects whose spec is kept up to date while its value is `true`.
pub const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
/// Objects whose spec cannot be changed. They have a schema and a level each.
const MANDATORY: [&str; 2] = ["exempt", "catch-all"];

const QUEUE_LENGTH: i32 = 50;

/// A flow schema.
struct DefaultSchema {
    name: &'static str,
    level: &'static str,
    precedence: i32,
    /// Rule that splits its requests into flows; empty for none.
    distinguisher: &'static str,
    /// Subjects, as `Kind name`. An account is `ServiceAccount namespace/name`.
    subjects: &'static [&'static str],
    /// One rule a line: verbs, API group and resources, or verbs and paths. Empty for all requests.
    rules: &'static str,
}

/// A priority level.
struct DefaultLevel {
    name: &'static str,
    /// Share of the seats.
    shares: i32,
    /// Percentage that other levels may borrow.
    lendable: i32,
    /// Number of queues; 0 for none.
    queues: i32,
    /// Number of queues for a flow.
    hand: i32,
}

const EVERYONE: &[&str] = &["Group system:unauthenticated", "Group system:authenticated"];

const SCHEMAS: &[DefaultSchema] = &[
    schema("exempt", "exempt", 1, "", &["Group system:masters"], ""),
    schema("probes", "exempt", 2, "", EVERYONE, "get /healthz,/readyz,/livez"),
    schema(
        "system-leader-election",
        "leader-election",
        100,
        "ByUser",
        &[
            "User system:kube-controller-manager",
            "User system:kube-scheduler",
            "ServiceAccount kube-system/*",
        ],
        "get,create,update coordination.k8s.io leases",
    ),
    schema(
        "system-node-high",
        "node-high",
        400,
        "ByUser",
        &["Group system:nodes"],
        "* core nodes,nodes/status\n* coordination.k8s.io leases",
    ),
    schema("system-nodes", "system", 500, "ByUser", &["Group system:nodes"], ""),
    schema(
        "kube-controller-manager",
        "workload-high",
        800,
        "ByNamespace",
        &["User system:kube-controller-manager"],
        "",
    ),
    schema(
        "kube-scheduler",
        "workload-high",
        800,
        "ByNamespace",
        &["User system:kube-scheduler"],
        "",
    ),
    schema(
        "kube-system-service-accounts",
        "workload-high",
        900,
        "ByNamespace",
        &["ServiceAccount kube-system/*"],
        "",
    ),
    schema(
        "service-accounts",
        "workload-low",
        9000,
        "ByUser",
        &["Group system:serviceaccounts"],
        "",
    ),
    schema("global-default", "global-default", 9900, "ByUser", EVERYONE, ""),
    schema("catch-all", "catch-all", 10_000, "ByUser", EVERYONE, ""),
];

const LEVELS: &[DefaultLevel] = &[
    level("exempt", 0, 0, 0, 0),
    level("system", 30, 33, 64, 6),
    level("node-high", 40, 25, 64, 6),
    level("leader-election", 10, 0, 16, 4),
    level("workload-high", 40, 50, 128, 6),
    level("workload-low", 100, 90, 128, 6),
    level("global-default", 20, 50, 128, 6),
    level("catch-all", 5, 0, 0, 0),
];

const fn schema(
    name: &'static str,
    level: &'static str,
    precedence: i32,
    distinguisher: &'static str,
    subjects: &'static [&'static str],
    rules: &'static str,
) -> DefaultSchema {
    DefaultSchema {
        name,
        level,
        precedence,
        distinguisher,
        subjects,
        rules,
    }
}

const fn level(name: &'static str, shares: i32, lendable: i32, queues: i32, hand: i32) -> DefaultLevel {
    DefaultLevel {
        name,
        shares,
        lendable,
        queues,
        hand,
    }
}

/// Returns the default flow schemas.
pub fn flow_schemas() -> Vec<FlowSchema> {
    let object = |default: &DefaultSchema| FlowSchema {
        metadata: metadata(default.name),
        spec: Some(schema_spec(default)),
        ..FlowSchema::default()
    };
    SCHEMAS.iter().map(object).collect()
}

/// Returns the default priority levels.
pub fn priority_levels() -> Vec<PriorityLevelConfiguration> {
    let object = |default: &DefaultLevel| PriorityLevelConfiguration {
        metadata: metadata(default.name),
        spec: Some(level_spec(default)),
        ..PriorityLevelConfiguration::default()
    };
    LEVELS.iter().map(object).collect()
}

/// Returns the fixed spec of a flow schema that cannot be changed.
pub(crate) fn fixed_schema(name: &str) -> Option<FlowSchemaSpec> {
    let fixed = SCHEMAS.iter().find(|default| default.name == name);
    fixed.filter(|_| MANDATORY.contains(&name)).map(schema_spec)
}

/// Returns the fixed spec of a priority level that cannot be changed.
pub(crate) fn fixed_level(name: &str) -> Option<PriorityLevelConfigurationSpec> {
    let fixed = LEVELS.iter().find(|default| default.name == name);
    fixed.filter(|_| MANDATORY.contains(&name)).map(level_spec)
}

fn metadata(name: &str) -> Option<ObjectMeta> {
    Some(ObjectMeta {
        name: name.to_owned(),
        annotations: [(AUTO_UPDATE.to_owned(), "true".to_owned())].into(),
        ..ObjectMeta::default()
    })
}

fn schema_spec(default: &DefaultSchema) -> FlowSchemaSpec {
    let mut rules = PolicyRulesWithSubjects {
        subjects: default.subjects.iter().map(|subject| parse_subject(subject)).collect(),
        ..PolicyRulesWithSubjects::default()
    };
    let all = || vec!["*".to_owned()];
    for line in default.rules.lines() {
        let words: Vec<Vec<String>> = line
            .split(' ')
            .map(|word| word.split(',').map(str::to_owned).collect())
            .collect();
        match &words[..] {
            [verbs, paths] => rules.non_resource_rules.push(NonResourcePolicyRule {
                verbs: verbs.clone(),
                non_resource_urls: paths.clone(),
            }),
            [verbs, groups, resources] => {
                let is_core = groups[0] == "core";
                rules.resource_rules.push(ResourcePolicyRule {
                    verbs: verbs.clone(),
                    api_groups: if is_core { vec![String::new()] } else { groups.clone() },
                    resources: resources.clone(),
                    // Nodes have no namespace, leases do.
                    cluster_scope: is_core,
                    namespaces: all(),
                });
            }
            _ => unreachable!("a rule has two or three words: {line}"),
        }
    }
    if default.rules.is_empty() {
        rules.resource_rules.push(ResourcePolicyRule {
            verbs: all(),
            api_groups: all(),
            resources: all(),
            cluster_scope: true,
            namespaces: all(),
        });
        rules.non_resource_rules.push(NonResourcePolicyRule {
            verbs: all(),
            non_resource_urls: all(),
        });
    }
    FlowSchemaSpec {
        priority_level_configuration: Some(PriorityLevelConfigurationReference {
            name: default.level.to_owned(),
        }),
        matching_precedence: default.precedence,
        distinguisher_method: (!default.distinguisher.is_empty()).then(|| FlowDistinguisherMethod {
            r#type: default.distinguisher.to_owned(),
        }),
        rules: vec![rules],
    }
}

fn parse_subject(text: &str) -> Subject {
    let (kind, name) = text.split_once(' ').unwrap_or(("", text));
    let mut subject = Subject {
        kind: kind.to_owned(),
        ..Subject::default()
    };
    let name = name.to_owned();
    match (kind, name.split_once('/')) {
        ("ServiceAccount", Some((namespace, account))) => {
            subject.service_account = Some(ServiceAccountSubject {
                namespace: namespace.to_owned(),
                name: account.to_owned(),
            });
        }
        ("Group", _) => subject.group = Some(GroupSubject { name }),
        _ => subject.user = Some(UserSubject { name }),
    }
    subject
}

fn level_spec(default: &DefaultLevel) -> PriorityLevelConfigurationSpec {
    let (shares, lendable) = (Some(default.shares), Some(default.lendable));
    if default.name == MANDATORY[0] {
        return PriorityLevelConfigurationSpec {
            r#type: "Exempt".to_owned(),
            exempt: Some(ExemptPriorityLevelConfiguration {
                nominal_concurrency_shares: shares,
                lendable_percent: lendable,
            }),
            ..PriorityLevelConfigurationSpec::default()
        };
    }
    let queuing = (default.queues > 0).then_some(QueuingConfiguration {
        queues: default.queues,
        hand_size: default.hand,
        queue_length_limit: QUEUE_LENGTH,
    });
    let response = if queuing.is_some() { "Queue" } else { "Reject" };
    PriorityLevelConfigurationSpec {
        r#type: "Limited".to_owned(),
        limited: Some(LimitedPriorityLevelConfiguration {
            nominal_concurrency_shares: shares,
            limit_response: Some(LimitResponse {
                r#type: response.to_owned(),
                queuing,
            }),
            lendable_percent: lendable,
            borrowing_limit_percent: None,
        }),
        ..PriorityLevelConfigurationSpec::default()
    }
}
