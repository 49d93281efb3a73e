//! Priority of API requests according to the stored flow schemas and priority levels.
//!
//! The first schema that matches a request, in the order of their precedence, names its level. [`FlowIndex`] follows the objects.

use std::collections::BTreeMap;

use bytes::Bytes;
use trireme_kinds::{
    flow_defaults::{AUTO_UPDATE, flow_schemas, priority_levels},
    kind::{Kind, metadata_of},
    object::ObjectKey,
};
use trireme_proto::api::{
    authentication::v1::UserInfo,
    flowcontrol::v1::{
        FlowSchema, FlowSchemaSpec, PolicyRulesWithSubjects, PriorityLevelConfiguration, ResourcePolicyRule, Subject,
    },
    meta::v1::ObjectMeta,
};
use trireme_world::{Change, World, account_tokens::account_of_user, controller::Write};

use crate::{
    audit::Target,
    rbac::{ALL, Access},
};

/// API group of flow schemas and priority levels.
pub const GROUP: &str = "flowcontrol.apiserver.k8s.io";

/// Levels of requests that keep the cluster alive.
const SYSTEM_LEVELS: [&str; 3] = ["system", "node-high", "leader-election"];

/// Flow schemas in their order, and priority levels by name.
#[derive(Debug, Default)]
pub struct FlowIndex {
    schemas: BTreeMap<(i32, String), Schema>,
    levels: BTreeMap<String, Level>,
}

#[derive(Debug)]
struct Schema {
    uid: Bytes,
    spec: FlowSchemaSpec,
}

#[derive(Debug)]
struct Level {
    uid: Bytes,
    /// True if the level has neither seats nor queues, so that its requests are refused.
    is_closed: bool,
}

/// Rule that splits the requests of a schema into flows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Distinguisher {
    /// All requests are one flow.
    None,
    /// Each user has a flow.
    User,
    /// Each namespace has a flow.
    Namespace,
}

/// Schema and level of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Classified<'a> {
    /// Name of the schema.
    pub schema: &'a str,
    /// Uid of the schema.
    pub schema_uid: &'a Bytes,
    /// Uid of the level.
    pub level_uid: &'a Bytes,
    /// Flow among the requests of the schema.
    pub distinguisher: Distinguisher,
    /// True if the cluster needs the request to stay alive.
    pub is_system: bool,
    /// True if the level admits no requests.
    pub is_closed: bool,
}

impl FlowIndex {
    /// Applies a change of any object.
    pub fn apply(&mut self, change: &Change) {
        if let Some((old, new)) = change.of::<FlowSchema>() {
            if let Some(old) = old {
                self.schemas.remove(&position(old));
            }
            if let Some(new) = new {
                let schema = Schema {
                    uid: metadata_of(new).uid.clone().into(),
                    spec: new.spec.clone().unwrap_or_default(),
                };
                self.schemas.insert(position(new), schema);
            }
        } else if let Some((_, new)) = change.of::<PriorityLevelConfiguration>() {
            match new {
                Some(new) => drop(self.levels.insert(change.key.name.clone(), Level::of(new))),
                None => drop(self.levels.remove(&change.key.name)),
            }
        }
    }

    /// Returns schema and level of a request; `None` in a new cluster without schemas.
    pub fn classify(&self, user: &UserInfo, target: Target<'_>) -> Option<Classified<'_>> {
        self.schemas.iter().find_map(|((_, name), schema)| {
            if !schema.spec.rules.iter().any(|rule| matches(rule, user, target)) {
                return None;
            }
            // A schema without its level does not count.
            let level_name = &schema.spec.priority_level_configuration.as_ref()?.name;
            let level = self.levels.get(level_name)?;
            let distinguisher = schema.spec.distinguisher_method.as_ref();
            Some(Classified {
                schema: name,
                schema_uid: &schema.uid,
                level_uid: &level.uid,
                distinguisher: match distinguisher.map(|method| method.r#type.as_str()) {
                    Some("ByUser") => Distinguisher::User,
                    Some("ByNamespace") => Distinguisher::Namespace,
                    _ => Distinguisher::None,
                },
                is_system: SYSTEM_LEVELS.contains(&level_name.as_str()),
                is_closed: level.is_closed,
            })
        })
    }
}

fn position(schema: &FlowSchema) -> (i32, String) {
    let precedence = schema.spec.as_ref().map_or(0, |spec| spec.matching_precedence);
    (precedence, metadata_of(schema).name.clone())
}

impl Level {
    fn of(level: &PriorityLevelConfiguration) -> Self {
        let limited = level.spec.as_ref().and_then(|spec| spec.limited.as_ref());
        let response = limited.and_then(|limited| limited.limit_response.as_ref());
        let has_no_seats = limited.is_some_and(|limited| limited.nominal_concurrency_shares == Some(0));
        Self {
            uid: metadata_of(level).uid.clone().into(),
            is_closed: has_no_seats && response.is_some_and(|response| response.r#type == "Reject"),
        }
    }
}

fn has(list: &[String], value: &str) -> bool {
    list.iter().any(|own| own == ALL || own == value)
}

fn matches(rule: &PolicyRulesWithSubjects, user: &UserInfo, target: Target<'_>) -> bool {
    rule.subjects.iter().any(|subject| is_subject(subject, user))
        && match target {
            Target::Resource(access) => rule.resource_rules.iter().any(|rule| matches_resource(rule, access)),
            Target::Path { verb, path } => rule.non_resource_rules.iter().any(|rule| {
                let is_path = |own: &String| match own.strip_suffix(ALL) {
                    Some(beginning) => path.starts_with(beginning),
                    None => own == path,
                };
                has(&rule.verbs, verb) && rule.non_resource_urls.iter().any(is_path)
            }),
        }
}

fn is_subject(subject: &Subject, user: &UserInfo) -> bool {
    if let Some(own) = &subject.user {
        own.name == ALL || own.name == user.username
    } else if let Some(group) = &subject.group {
        group.name == ALL || user.groups.contains(&group.name)
    } else if let Some(account) = &subject.service_account {
        account_of_user(&user.username).is_some_and(|(namespace, name)| {
            account.namespace == namespace && (account.name == ALL || account.name == name)
        })
    } else {
        false
    }
}

fn matches_resource(rule: &ResourcePolicyRule, access: Access<'_>) -> bool {
    let is_resource = |own: &String| match own.split_once('/') {
        None => own == ALL || (own == access.resource && access.subresource.is_empty()),
        Some((resource, part)) => resource == access.resource && part == access.subresource,
    };
    has(&rule.verbs, access.verb)
        && has(&rule.api_groups, access.group)
        && rule.resources.iter().any(is_resource)
        && if access.namespace.is_empty() {
            rule.cluster_scope
        } else {
            has(&rule.namespaces, access.namespace)
        }
}

/// Returns the writes that complete the default objects of a cluster, and update those that administrators have not taken over.
pub fn missing(world: &World) -> Vec<Write> {
    let mut writes = Vec::new();
    for level in priority_levels() {
        complete(
            world,
            level,
            |stored, wanted| stored.spec.clone_from(&wanted.spec),
            &mut writes,
        );
    }
    for schema in flow_schemas() {
        complete(
            world,
            schema,
            |stored, wanted| stored.spec.clone_from(&wanted.spec),
            &mut writes,
        );
    }
    writes
}

fn complete<K: Kind>(world: &World, wanted: K, update: impl Fn(&mut K, &K), writes: &mut Vec<Write>) {
    let key = ObjectKey::new("", metadata_of(&wanted).name.as_str());
    let Some(stored) = world.get::<K>(&key) else {
        // An object that cannot be decoded exists.
        if !world.is_unreadable(&K::INFO, &key) {
            writes.push(Write::Create(Box::new(wanted)));
        }
        return;
    };
    let mut updated = stored.clone();
    update(&mut updated, &wanted);
    if is_kept_up_to_date(metadata_of(stored)) && updated != *stored {
        writes.push(Write::Update(Box::new(updated)));
    }
}

fn is_kept_up_to_date(meta: &ObjectMeta) -> bool {
    match meta.annotations.get(AUTO_UPDATE) {
        Some(value) => value == "true",
        None => meta.generation == 1,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trireme_kinds::object::Object;
    use trireme_proto::api::flowcontrol::v1::{LimitResponse, LimitedPriorityLevelConfiguration};
    use trireme_world::Mutation;

    use super::*;

    fn stored() -> (World, FlowIndex) {
        let (mut world, mut index) = (World::new(), FlowIndex::default());
        for (revision, write) in (1..).zip(missing(&World::new())) {
            let Write::Create(mut object) = write else {
                panic!("a new cluster has none of them");
            };
            let name = object.metadata().name.clone();
            object.metadata_mut().uid = format!("{}/{name}", object.info().singular);
            put(&mut world, &mut index, object, revision);
        }
        (world, index)
    }

    fn put(world: &mut World, index: &mut FlowIndex, object: Box<dyn Object>, revision: i64) {
        let change = world.apply(Mutation::Put(Arc::from(object)), revision);
        index.apply(&change.expect("a change"));
    }

    fn user(name: &str, groups: &[&str]) -> UserInfo {
        UserInfo {
            username: name.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..UserInfo::default()
        }
    }

    #[test]
    fn requests_get_the_schemas_of_kubernetes() {
        let (_, index) = stored();
        let lease = |verb| {
            Target::Resource(Access {
                verb,
                group: "coordination.k8s.io",
                resource: "leases",
                namespace: "kube-system",
                ..Access::default()
            })
        };
        let pods = Target::Resource(Access {
            verb: "list",
            resource: "pods",
            ..Access::default()
        });
        let probe = Target::Path {
            verb: "get",
            path: "/livez",
        };
        let (authenticated, accounts) = ("system:authenticated", "system:serviceaccounts");
        let operator = "system:serviceaccount:kube-system:operator";
        for (name, groups, target, schema, is_system) in [
            ("admin", &["system:masters"][..], pods, "exempt", false),
            ("system:anonymous", &["system:unauthenticated"], probe, "probes", false),
            (
                "system:node:n1",
                &["system:nodes"],
                lease("update"),
                "system-node-high",
                true,
            ),
            ("system:node:n1", &["system:nodes"], pods, "system-nodes", true),
            (operator, &[accounts], lease("update"), "system-leader-election", true),
            (
                operator,
                &[accounts],
                lease("list"),
                "kube-system-service-accounts",
                false,
            ),
            (
                "system:serviceaccount:shop:web",
                &[accounts, authenticated],
                pods,
                "service-accounts",
                false,
            ),
            ("ann", &[authenticated], pods, "global-default", false),
        ] {
            let user = user(name, groups);
            let found = index.classify(&user, target).expect("a schema");
            assert_eq!((found.schema, found.is_system), (schema, is_system), "{name}");
            assert_eq!(*found.schema_uid, format!("flowschema/{schema}"));
            assert!(!found.is_closed);
        }
        let nobody = FlowIndex::default();
        assert_eq!(nobody.classify(&user("ann", &[authenticated]), pods), None);
    }

    #[test]
    fn a_level_without_seats_is_closed() {
        let (mut world, mut index) = stored();
        let key = ObjectKey::new("", "global-default");
        let mut level: PriorityLevelConfiguration =
            world.get::<PriorityLevelConfiguration>(&key).expect("stored").clone();
        level.spec.get_or_insert_default().limited = Some(LimitedPriorityLevelConfiguration {
            nominal_concurrency_shares: Some(0),
            limit_response: Some(LimitResponse {
                r#type: "Reject".to_owned(),
                queuing: None,
            }),
            ..LimitedPriorityLevelConfiguration::default()
        });
        put(&mut world, &mut index, Box::new(level), 100);
        let pods = Target::Resource(Access {
            verb: "list",
            resource: "pods",
            ..Access::default()
        });
        let ann = user("ann", &["system:authenticated"]);
        assert!(index.classify(&ann, pods).is_some_and(|found| found.is_closed));
    }

    #[test]
    fn defaults_are_completed_until_somebody_takes_them_over() {
        let (mut world, mut index) = stored();
        assert!(missing(&world).is_empty());
        let mut schema: FlowSchema = world
            .get::<FlowSchema>(&ObjectKey::new("", "service-accounts"))
            .expect("stored")
            .clone();
        schema.spec.get_or_insert_default().matching_precedence = 500;
        put(&mut world, &mut index, Box::new(schema.clone()), 100);
        assert_eq!(missing(&world).len(), 1);
        let annotations = &mut schema.metadata.get_or_insert_default().annotations;
        annotations.insert(AUTO_UPDATE.to_owned(), "false".to_owned());
        put(&mut world, &mut index, Box::new(schema), 101);
        assert!(missing(&world).is_empty());
    }
}
