//! FlowSchemas: assign API requests to priority levels.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
};
use trireme_proto::api::{
    flowcontrol::v1::{
        FlowSchema, FlowSchemaSpec, NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, Subject,
    },
    meta::v1::Time,
};

use super::{
    columns::{AGE, NONE, age, column},
    flow_defaults, spec_and_status,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{AsJson, names, report},
};

/// Precedence of a schema that names none.
const DEFAULT_PRECEDENCE: i32 = 1_000;
const PRECEDENCE_MAX: i32 = 10_000;
/// Schema with the precedence 1.
const EXEMPT: &str = "exempt";
/// Condition of a schema whose priority level does not exist.
pub const DANGLING: &str = "Dangling";
const ALL: &str = "*";
const VERBS: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "proxy",
    "update",
    "watch",
];

impl Kind for FlowSchema {
    const INFO: KindInfo = KindInfo {
        group: "flowcontrol.apiserver.k8s.io",
        version: "v1",
        kind: "FlowSchema",
        plural: "flowschemas",
        singular: "flowschema",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &["status"],
        columns: &[
            column("PriorityLevel", "Priority level of the requests."),
            column("MatchingPrecedence", "Position among the schemas.").of(CellType::IntegerInText),
            column("DistinguisherMethod", "Rule that splits the requests into flows."),
            AGE,
            column("MissingPL", "True if the priority level does not exist."),
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if spec.matching_precedence == 0 {
            spec.matching_precedence = DEFAULT_PRECEDENCE;
        }
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        let (name, spec) = (&metadata_of(self).name, self.spec.clone().unwrap_or_default());
        errors.field("spec", |errors| {
            validate_spec(name, &spec, errors);
            if flow_defaults::fixed_schema(name).is_some_and(|fixed| fixed != spec) {
                errors.invalid(
                    AsJson(&spec),
                    format_args!("spec of '{name}' must equal the fixed value"),
                );
            }
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let conditions = self.status.iter().flat_map(|status| &status.conditions);
        let dangling = conditions.into_iter().find(|condition| condition.r#type == DANGLING);
        vec![
            spec.priority_level_configuration
                .map(|level| level.name)
                .unwrap_or_default(),
            spec.matching_precedence.to_string(),
            spec.distinguisher_method
                .map_or_else(|| NONE.to_owned(), |method| method.r#type),
            age(metadata_of(self), now),
            dangling.map_or_else(|| "?".to_owned(), |condition| condition.status.clone()),
        ]
    }
}

fn validate_spec(name: &str, spec: &FlowSchemaSpec, errors: &mut FieldErrors) {
    let precedence = spec.matching_precedence;
    errors.field("matchingPrecedence", |errors| {
        if precedence <= 0 {
            errors.invalid(precedence, "must be a positive value");
        }
        if precedence > PRECEDENCE_MAX {
            errors.invalid(precedence, format_args!("must not be greater than {PRECEDENCE_MAX}"));
        }
        if precedence == 1 && name != EXEMPT {
            errors.invalid(
                precedence,
                "only the schema named 'exempt' may have matchingPrecedence 1",
            );
        }
    });
    if let Some(method) = &spec.distinguisher_method {
        let methods = ["ByNamespace", "ByUser"];
        if !methods.contains(&method.r#type.as_str()) {
            errors.field("distinguisherMethod.type", |errors| {
                errors.not_supported(&method.r#type, &methods);
            });
        }
    }
    errors.field("priorityLevelConfiguration.name", |errors| {
        match spec
            .priority_level_configuration
            .as_ref()
            .map(|level| level.name.as_str())
        {
            None | Some("") => errors.required("must reference a priority level"),
            Some(level) => report(level, names::dns_subdomain(level), errors),
        }
    });
    errors.field("rules", |errors| {
        for (index, rule) in spec.rules.iter().enumerate() {
            errors.index(index, |errors| validate_rule(rule, errors));
        }
    });
}

fn validate_rule(rule: &PolicyRulesWithSubjects, errors: &mut FieldErrors) {
    errors.field("subjects", |errors| {
        if rule.subjects.is_empty() {
            errors.required("subjects must contain at least one value");
        }
        for (index, subject) in rule.subjects.iter().enumerate() {
            errors.index(index, |errors| validate_subject(subject, errors));
        }
    });
    if rule.resource_rules.is_empty() && rule.non_resource_rules.is_empty() {
        errors.required("at least one of resourceRules and nonResourceRules has to be non-empty");
    }
    errors.field("resourceRules", |errors| {
        for (index, rule) in rule.resource_rules.iter().enumerate() {
            errors.index(index, |errors| validate_resources(rule, errors));
        }
    });
    errors.field("nonResourceRules", |errors| {
        for (index, rule) in rule.non_resource_rules.iter().enumerate() {
            errors.index(index, |errors| validate_paths(rule, errors));
        }
    });
}

fn validate_subject(subject: &Subject, errors: &mut FieldErrors) {
    let kind = subject.kind.as_str();
    if !["Group", "ServiceAccount", "User"].contains(&kind) {
        return errors.field("kind", |errors| {
            errors.not_supported(kind, &["Group", "ServiceAccount", "User"]);
        });
    }
    let account = subject.service_account.as_ref();
    for (field, own_kind, name) in [
        ("user", "User", subject.user.as_ref().map(|user| &user.name)),
        ("group", "Group", subject.group.as_ref().map(|group| &group.name)),
        ("serviceAccount", "ServiceAccount", account.map(|account| &account.name)),
    ] {
        errors.field(field, |errors| match name {
            None if own_kind == kind => {
                errors.required(format_args!("{field} is required when subject kind is '{kind}'"));
            }
            Some(_) if own_kind != kind => {
                errors.forbidden(format_args!(
                    "{field} is forbidden when subject kind is not '{own_kind}'"
                ));
            }
            Some(name) if name.is_empty() => errors.field("name", |errors| errors.required("")),
            None | Some(_) => {}
        });
    }
    if let Some(account) = account.filter(|_| kind == "ServiceAccount") {
        errors.field("serviceAccount.namespace", |errors| {
            if account.namespace.is_empty() {
                errors.required("must specify namespace for service account");
            } else {
                report(&account.namespace, names::dns_label(&account.namespace), errors);
            }
        });
    }
}

fn validate_resources(rule: &ResourcePolicyRule, errors: &mut FieldErrors) {
    validate_verbs(&rule.verbs, errors);
    errors.field("apiGroups", |errors| {
        alone_if_all(&rule.api_groups, "api groups", errors);
        if rule.api_groups.is_empty() {
            errors.required("resource rules must supply at least one api group");
        }
    });
    errors.field("resources", |errors| {
        alone_if_all(&rule.resources, "resources", errors);
        if rule.resources.is_empty() {
            errors.required("resource rules must supply at least one resource");
        }
    });
    errors.field("namespaces", |errors| {
        if rule.namespaces.is_empty() && !rule.cluster_scope {
            errors.required("resource rules that are not cluster scoped must supply at least one namespace");
        }
        alone_if_all(&rule.namespaces, "namespaces", errors);
        for (index, namespace) in rule.namespaces.iter().enumerate().filter(|(_, name)| *name != ALL) {
            errors.index(index, |errors| report(namespace, names::dns_label(namespace), errors));
        }
    });
}

fn validate_paths(rule: &NonResourcePolicyRule, errors: &mut FieldErrors) {
    validate_verbs(&rule.verbs, errors);
    errors.field("nonResourceURLs", |errors| {
        if rule.non_resource_urls.is_empty() {
            errors.required("nonResourceURLs must contain at least one value");
        }
        alone_if_all(&rule.non_resource_urls, "non-resource URLs", errors);
        for (index, path) in rule.non_resource_urls.iter().enumerate() {
            if let Some(why) = complaint_about_path(path) {
                errors.index(index, |errors| errors.invalid(path, why));
            }
        }
    });
}

fn complaint_about_path(path: &str) -> Option<&'static str> {
    let beginning = path.strip_suffix("/*").unwrap_or(path);
    match path {
        "" => Some("must not be empty"),
        ALL | "/" => None,
        _ if !path.starts_with('/') => Some("must start with slash"),
        _ if path.contains(' ') => Some("must not contain white-space"),
        _ if path.contains("//") => Some("must not contain double slash"),
        _ if beginning.contains('*') => Some("wildcard can only do suffix matching"),
        _ => None,
    }
}

fn validate_verbs(verbs: &[String], errors: &mut FieldErrors) {
    errors.field("verbs", |errors| {
        if verbs.is_empty() {
            errors.required("verbs must contain at least one value");
        } else if verbs.iter().any(|verb| verb == ALL) {
            alone_if_all(verbs, "verbs", errors);
        } else if verbs.iter().any(|verb| !VERBS.contains(&verb.as_str())) {
            errors.not_supported(verbs, VERBS);
        }
    });
}

/// Refuses other values beside `*`.
fn alone_if_all(values: &[String], what: &str, errors: &mut FieldErrors) {
    if values.len() > 1 && values.iter().any(|value| value == ALL) {
        errors.invalid(values, format_args!("if '*' is present, must not specify other {what}"));
    }
}
