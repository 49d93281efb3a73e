//! Audit policy: the first rule that matches a request decides how much is recorded of it.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};
use trireme_apimachinery::configuration_file;
use trireme_proto::api::authentication::v1::UserInfo;

use super::API_VERSION;
use crate::rbac::{ALL, Access};

/// Detail of a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AuditLevel {
    /// No record.
    #[default]
    None,
    /// User, request, time and outcome.
    Metadata,
    /// Also the object that was sent.
    Request,
    /// Also the object in the response.
    RequestResponse,
}

/// Time at which a record is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditStage {
    /// The request was received. Trireme makes no such records, because their content is in the later ones.
    RequestReceived,
    /// The response of a long request, such as a watch, began.
    ResponseStarted,
    /// The response ended.
    ResponseComplete,
    /// The request caused an internal error.
    Panic,
}

/// Target of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// A resource.
    Resource(Access<'a>),
    /// Another path.
    Path {
        /// Method in lower case.
        verb: &'a str,
        /// The path.
        path: &'a str,
    },
}

/// Decision of a policy about one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditRule {
    /// Detail of the record.
    pub level: AuditLevel,
    /// Stages without a record.
    omit_stages: Vec<AuditStage>,
    /// True if objects are recorded without `managedFields`.
    pub omits_managed_fields: bool,
}

/// Error in a policy file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuditPolicyError {
    /// The file is not a policy.
    #[error("it is not an audit policy: {0}")]
    Syntax(String),
    /// The document has another type.
    #[error("it is a {kind:?} of {api_version:?}; write `apiVersion: {API_VERSION}` and `kind: Policy`")]
    Kind {
        /// API version of the document.
        api_version: String,
        /// Kind of the document.
        kind: String,
    },
    /// There is no rule, so that nothing would be recorded.
    #[error("it has no rules; add `- level: Metadata` to record all requests")]
    Empty,
    /// A rule can never match.
    #[error("rule {number} is for resources and for other paths; make two rules of it")]
    Contradiction {
        /// Position of the rule, from 1.
        number: usize,
    },
}

/// An audit policy.
#[derive(Debug, Clone)]
pub struct AuditPolicy {
    rules: Vec<Rule>,
    /// True if refused requests are recorded whatever the rules say.
    keeps_refusals: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: serde_json::Value,
    omit_stages: Vec<AuditStage>,
    omit_managed_fields: bool,
    rules: Vec<SentRule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct SentRule {
    level: AuditLevel,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    omit_stages: Vec<AuditStage>,
    omit_managed_fields: Option<bool>,
}

/// Resources of one API group.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// A rule. An empty list matches every request.
#[derive(Debug, Clone)]
struct Rule {
    outcome: AuditRule,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    paths: Vec<String>,
}

/// Policy of a server without a policy file. Reads of health, of the API's description and of the components' own objects are left
/// out, as are events and leases, which programs write all the time, and scrapes of metrics.
const DEFAULT: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- level: None
  userGroups: ['system:servers']
- level: None
  userGroups: ['system:nodes']
  nonResourceURLs: ['*']
- level: None
  userGroups: ['system:nodes']
  resources: [{group: '', resources: [nodes, nodes/status]}]
- level: None
  resources:
  - {group: '', resources: [events]}
  - {group: events.k8s.io, resources: [events]}
  - {group: coordination.k8s.io, resources: [leases]}
  - {group: '', resources: [nodes/metrics]}
- level: None
  nonResourceURLs:
  - /healthz*
  - /livez*
  - /readyz*
  - /version*
  - /metrics*
  - /api*
  - /openapi*
  - /openid*
  - /.well-known*
  - /grpc.*
  - /etcdserverpb.*
  - /v3*
  - /trireme.v1.Resources/*
  - /trireme.v1.Cluster/Status
  - /trireme.v1.Cluster/ReadAudit
- level: Metadata
";

static BY_DEFAULT: LazyLock<AuditPolicy> = LazyLock::new(|| {
    let policy = AuditPolicy::parse(DEFAULT).expect("the program's own policy is sound");
    AuditPolicy {
        keeps_refusals: true,
        ..policy
    }
});

impl Default for AuditPolicy {
    fn default() -> Self {
        BY_DEFAULT.clone()
    }
}

impl AuditPolicy {
    /// Parses a policy file, which is YAML or JSON.
    pub fn parse(text: &str) -> Result<Self, AuditPolicyError> {
        let document: Document = configuration_file::read(text).map_err(AuditPolicyError::Syntax)?;
        if document.api_version != API_VERSION || document.kind != "Policy" {
            return Err(AuditPolicyError::Kind {
                api_version: document.api_version,
                kind: document.kind,
            });
        }
        if document.rules.is_empty() {
            return Err(AuditPolicyError::Empty);
        }
        let mut rules = Vec::with_capacity(document.rules.len());
        for (index, sent) in document.rules.into_iter().enumerate() {
            let is_for_resources = !sent.resources.is_empty() || !sent.namespaces.is_empty();
            if is_for_resources && !sent.non_resource_urls.is_empty() {
                return Err(AuditPolicyError::Contradiction { number: index + 1 });
            }
            rules.push(Rule {
                outcome: AuditRule {
                    level: sent.level,
                    omit_stages: [&document.omit_stages[..], &sent.omit_stages].concat(),
                    omits_managed_fields: sent.omit_managed_fields.unwrap_or(document.omit_managed_fields),
                },
                users: sent.users,
                user_groups: sent.user_groups,
                verbs: sent.verbs,
                resources: sent.resources,
                namespaces: sent.namespaces,
                paths: sent.non_resource_urls,
            });
        }
        Ok(Self {
            rules,
            keeps_refusals: false,
        })
    }

    /// Returns true if a rule records objects.
    pub fn has_objects(&self) -> bool {
        self.rules.iter().any(|rule| rule.outcome.level >= AuditLevel::Request)
    }

    /// Returns the rule for a request; `None` if it is not recorded.
    pub fn rule_for(&self, user: &UserInfo, target: Target<'_>, is_refused: bool) -> Option<&AuditRule> {
        let found = self.rules.iter().find(|rule| rule.matches(user, target));
        match found.map(|rule| &rule.outcome) {
            Some(outcome) if outcome.level > AuditLevel::None => Some(outcome),
            _ if is_refused && self.keeps_refusals => Some(&REFUSAL),
            _ => None,
        }
    }
}

/// Treatment of refused requests by default.
static REFUSAL: AuditRule = AuditRule {
    level: AuditLevel::Metadata,
    omit_stages: Vec::new(),
    omits_managed_fields: false,
};

impl AuditRule {
    /// Returns true if there is a record for this stage.
    pub fn records(&self, stage: AuditStage) -> bool {
        self.level > AuditLevel::None && !self.omit_stages.contains(&stage)
    }
}

impl Rule {
    fn matches(&self, user: &UserInfo, target: Target<'_>) -> bool {
        let verb = match target {
            Target::Resource(access) => access.verb,
            Target::Path { verb, .. } => verb,
        };
        let is_in = |list: &[String], value: &str| list.is_empty() || list.iter().any(|own| own == value);
        let has_group = self.user_groups.is_empty() || user.groups.iter().any(|group| self.user_groups.contains(group));
        has_group
            && is_in(&self.users, &user.username)
            && is_in(&self.verbs, verb)
            && match target {
                Target::Resource(access) => {
                    self.paths.is_empty()
                        && is_in(&self.namespaces, access.namespace)
                        && (self.resources.is_empty() || self.resources.iter().any(|own| own.matches(access)))
                }
                Target::Path { path, .. } => {
                    self.resources.is_empty()
                        && self.namespaces.is_empty()
                        && (self.paths.is_empty() || self.paths.iter().any(|own| matches_path(own, path)))
                }
            }
    }
}

impl GroupResources {
    fn matches(&self, access: Access<'_>) -> bool {
        let is_resource = |own: &String| match own.split_once('/') {
            None => own == ALL || (own == access.resource && access.subresource.is_empty()),
            Some((ALL, part)) => !access.subresource.is_empty() && part == access.subresource,
            Some((resource, part)) => resource == access.resource && (part == ALL || part == access.subresource),
        };
        self.group == access.group
            && (self.resources.is_empty()
                || (self.resources.iter().any(is_resource)
                    && (self.resource_names.is_empty() || self.resource_names.iter().any(|name| name == access.name))))
    }
}

fn matches_path(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix(ALL) {
        Some(beginning) => path.starts_with(beginning),
        None => pattern == path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, groups: &[&str]) -> UserInfo {
        UserInfo {
            username: name.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..UserInfo::default()
        }
    }

    /// Parses `verb group resource/part namespace name`, or `verb /path`. A `-` is an empty word.
    fn target(text: &str) -> Target<'_> {
        let words: Vec<&str> = text
            .split(' ')
            .map(|word| if word == "-" { "" } else { word })
            .collect();
        match words[..] {
            [verb, path] => Target::Path { verb, path },
            [verb, group, resource, namespace, name] => {
                let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
                Target::Resource(Access {
                    verb,
                    group,
                    resource,
                    subresource,
                    namespace,
                    name,
                })
            }
            _ => panic!("{text} has another form"),
        }
    }

    fn level(policy: &AuditPolicy, user: &UserInfo, text: &str) -> AuditLevel {
        let rule = policy.rule_for(user, target(text), false);
        rule.map_or(AuditLevel::None, |rule| rule.level)
    }

    /// The example of Kubernetes' documentation.
    const EXAMPLE: &str = r#"
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: RequestResponse
    resources: [{group: "", resources: ["pods"]}]
  - level: Metadata
    resources: [{group: "", resources: ["pods/log", "pods/status"]}]
  - level: None
    resources: [{group: "", resources: ["configmaps"], resourceNames: ["controller-leader"]}]
  - level: None
    users: ["system:kube-proxy"]
    verbs: ["watch"]
    resources: [{group: "", resources: ["endpoints", "services"]}]
  - level: None
    userGroups: ["system:authenticated"]
    nonResourceURLs: ["/api*", "/version"]
  - level: Request
    resources: [{group: "", resources: ["configmaps"]}]
    namespaces: ["kube-system"]
  - level: Metadata
    resources: [{group: "", resources: ["secrets", "configmaps"]}]
  - level: Request
    resources: [{group: ""}, {group: "extensions"}]
  - level: Metadata
    omitStages: [ResponseStarted]
"#;

    #[test]
    fn the_first_matching_rule_decides() {
        let policy = AuditPolicy::parse(EXAMPLE).expect("a policy");
        let ann = user("ann", &["system:authenticated"]);
        let proxy = user("system:kube-proxy", &[]);
        for (user, text, expected) in [
            (&ann, "create - pods shop web", AuditLevel::RequestResponse),
            (&ann, "get - pods/log shop web", AuditLevel::Metadata),
            (&ann, "create - pods/exec shop web", AuditLevel::Request),
            (&ann, "update - configmaps shop controller-leader", AuditLevel::None),
            (&ann, "update - configmaps kube-system a", AuditLevel::Request),
            (&ann, "update - configmaps shop a", AuditLevel::Metadata),
            (&ann, "get - secrets shop a", AuditLevel::Metadata),
            (&ann, "watch - services shop -", AuditLevel::Request),
            (&proxy, "watch - services shop -", AuditLevel::None),
            (&ann, "get apps deployments shop web", AuditLevel::Metadata),
            (&ann, "get /api/v1", AuditLevel::None),
            (&ann, "get /version/", AuditLevel::Metadata),
            (&proxy, "get /api", AuditLevel::Metadata),
        ] {
            assert_eq!(level(&policy, user, text), expected, "{} {text}", user.username);
        }
        let last = policy.rule_for(&ann, target("get apps deployments shop web"), false);
        let stages = [
            AuditStage::RequestReceived,
            AuditStage::ResponseStarted,
            AuditStage::ResponseComplete,
        ];
        let recorded = stages.map(|stage| last.is_some_and(|rule| rule.records(stage)));
        assert_eq!(recorded, [false, false, true]);
    }

    #[test]
    fn subresources_match_by_pattern() {
        for (pattern, text, expected) in [
            ("*", "get - pods/log a b", true),
            ("pods", "get - pods/log a b", false),
            ("pods/*", "get - pods/log a b", true),
            ("pods/*", "get - pods a b", true),
            ("*/log", "get - pods/log a b", true),
            ("*/log", "get - pods a b", false),
            ("pods/status", "get - pods/log a b", false),
        ] {
            let own = GroupResources {
                resources: vec![pattern.to_owned()],
                ..GroupResources::default()
            };
            let Target::Resource(access) = target(text) else {
                panic!("{text} is a resource");
            };
            assert_eq!(own.matches(access), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn by_default_what_people_do_is_recorded() {
        let policy = AuditPolicy::default();
        let admin = user("trireme-admin", &["system:masters", "system:authenticated"]);
        let node = user("system:node:n1", &["system:nodes", "system:authenticated"]);
        for (user, text, expected) in [
            (&admin, "create - pods shop web", true),
            (&admin, "get - secrets shop key", true),
            (&admin, "post /trireme.v1.Cluster/Backup", true),
            (&admin, "get - nodes/proxy - n1", true),
            (&admin, "get - nodes/metrics - n1", false),
            (&admin, "get /livez", false),
            (&admin, "get /apis/apps/v1", false),
            (&admin, "create - events shop a", false),
            (&admin, "post /trireme.v1.Resources/Discover", false),
            (&node, "post /trireme.v1.NodeAgent/Session", false),
            (&node, "get - nodes - n1", false),
            (&node, "get - secrets shop key", true),
        ] {
            let is_recorded = level(&policy, user, text) == AuditLevel::Metadata;
            assert_eq!(is_recorded, expected, "{} {text}", user.username);
            assert!(policy.rule_for(user, target(text), true).is_some(), "refused: {text}");
        }
    }

    #[test]
    fn bad_policies_are_refused_with_the_reason() {
        for (text, why) in [
            ("{", "is not an audit policy"),
            ("kind: Policy", "apiVersion: audit.k8s.io/v1"),
            ("apiVersion: audit.k8s.io/v1\nkind: Policy", "has no rules"),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: All}]",
                "unknown variant",
            ),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{levels: None}]",
                "unknown field",
            ),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{namespaces: [a], nonResourceURLs: [/a]}]",
                "rule 1 is for resources and for other paths",
            ),
        ] {
            let error = AuditPolicy::parse(text).expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
