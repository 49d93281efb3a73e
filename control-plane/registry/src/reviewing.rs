//! Steps of a write that may wait: webhooks change the object before it is validated, and are asked again before it is stored.
//!
//! Nothing foreign stops the house. Nodes, servers and the leader's loops write without webhooks, except for objects that a loop
//! makes from the template of a user: a rule for pods would have no effect if it did not hold for those of a deployment. The
//! same holds for the sizes that an autoscaler sets, and for the deletions of the garbage collector: users choose the owners.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use trireme_admission::{
    Operation,
    matching::{Labels, MatchedRequest, ResourceVersion, versions_of},
    webhooks::is_exempt,
};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{FieldManager, Permit, RequestPermit, Role, Subresource, account_of_controller};
use trireme_base::status::ApiError;
use trireme_kinds::{
    facts::owners,
    object::{KindOps, Object, ObjectKey},
};
use trireme_kv::Consistency;
use trireme_proto::api::{authentication::v1::UserInfo, meta::v1::ObjectMeta};
use trireme_world::controller::{recognition::recognizes, selection};

use super::{
    Registry, Stored,
    policy::Accounts,
    reviewer::{KindName, Reviewer},
};
use crate::{
    admission::{
        Decoded,
        admit::{AdmissionContext, AdmittedChange, mutate_again, new_for_webhooks, place},
        change::ProposedChange,
        owners::Owners,
    },
    webhooks::WebhookClient,
};

/// Kinds that the leader's loops make from the templates of users, by group and plural.
const FROM_TEMPLATES: [(&str, &str); 5] = [
    ("", "pods"),
    ("", "persistentvolumeclaims"),
    ("apps", "replicasets"),
    ("batch", "jobs"),
    ("resource.k8s.io", "resourceclaims"),
];

impl Registry {
    /// Returns the client that calls webhooks.
    #[must_use]
    pub fn webhook_client(&self) -> &WebhookClient {
        &self.webhook_client
    }

    /// Returns true if a create by a loop has to wait for webhooks. It can then take as long as they do.
    pub fn waits_for_webhooks(&self, object: &dyn Object) -> bool {
        is_from_template(object.info())
            && self.admission_rules.known().is_some_and(|rules| {
                let ((_, resources), whole) = (resources_of(object.ops()), Subresource::None);
                rules.concern(&without_labels(Operation::Create, &resources, whole, &object.key()))
            })
    }

    /// Returns true if a loop has to wait for webhooks when it scales this object.
    pub fn scale_waits_for_webhooks(&self, info: &KindInfo, key: &ObjectKey) -> bool {
        self.has_rules(Operation::Update, info, Subresource::Scale, key)
    }

    /// Returns true if a controller has to wait for webhooks when it deletes this object.
    pub fn deletion_waits_for_webhooks(&self, controller: &str, info: &KindInfo, key: &ObjectKey) -> bool {
        controller == selection::GARBAGE_COLLECTOR && self.has_rules(Operation::Delete, info, Subresource::None, key)
    }

    fn has_rules(&self, operation: Operation, info: &KindInfo, part: Subresource, key: &ObjectKey) -> bool {
        let (Some(ops), Some(rules)) = (trireme_kinds::ops_of(info), self.admission_rules.known()) else {
            return false;
        };
        let (_, resources) = resources_of(ops);
        rules.concern(&without_labels(operation, &resources, part, key))
    }

    /// Returns the reviewer of a request; `None` if the rules of none select it.
    pub(super) async fn reviewer<'a>(
        &'a self,
        permit: &'a Permit,
        operation: Operation,
        (ops, part): (&'static dyn KindOps, Subresource),
        key: &ObjectKey,
        dry_run: bool,
    ) -> Result<Option<Reviewer<'a>>, ApiError> {
        if !is_reviewed(permit, operation, ops.info(), part) {
            return Ok(None);
        }
        let rules = self.admission_rules.rules().await?;
        if rules.is_empty() {
            return Ok(None);
        }
        let ops = permit.request_info().map_or(ops, |request| request.ops());
        let (versions, resources) = resources_of(ops);
        let is_namespace = resources[0].is_namespaces();
        let key = ObjectKey::new(if is_namespace { &*key.name } else { &*key.namespace }, &*key.name);
        if !rules.concern(&without_labels(operation, &resources, part, &key)) {
            return Ok(None);
        }
        Ok(Some(Reviewer {
            client: &self.webhook_client,
            environment: &self.environment,
            permit,
            registry: self,
            rules,
            user: user_of(permit),
            operation,
            versions,
            resources,
            part,
            namespace_labels: self.labels_of_namespace(&key.namespace).await?,
            key,
            dry_run,
            options: options_of(permit, operation, dry_run),
        }))
    }

    /// Returns the labels of a namespace; `None` if it does not exist.
    async fn labels_of_namespace(&self, namespace: &str) -> Result<Option<Arc<Labels>>, ApiError> {
        if namespace.is_empty() {
            return Ok(None);
        }
        let known = self.policies.at_hand(namespace).and_then(|context| context.namespace);
        let found = match known {
            Some(known) => Some(known),
            None => self.policies.read(namespace, &Accounts::None).await?.namespace,
        };
        Ok(found.map(|namespace| namespace.labels))
    }

    /// Lets webhooks change a new object.
    pub(super) async fn mutate_new(
        &self,
        permit: &Permit,
        reviewer: &Reviewer<'_>,
        decoded: Decoded,
        context: &AdmissionContext,
    ) -> Result<Decoded, ApiError> {
        let object = new_for_webhooks(permit, decoded, context, &self.environment)?;
        let object = reviewer
            .mutate(object, None, |object| mutate_again(object, context))
            .await?;
        if permit.is_system() {
            self.require_recognition(&*object).await?;
        }
        // The creator does not own what webhooks add.
        Ok(Decoded::internal(object).with_owners(Owners::Settled))
    }

    /// Refuses an object that a loop made if its owner would not find it after what webhooks changed. The loop would make
    /// another one each time.
    async fn require_recognition(&self, object: &dyn Object) -> Result<(), ApiError> {
        let meta = object.metadata();
        let Some(reference) = owners::controller_of(meta) else {
            return Ok(());
        };
        let Some(ops) = trireme_kinds::by_api_version(&reference.api_version, &reference.kind) else {
            return Ok(());
        };
        let key = ObjectKey::new(meta.namespace.as_str(), reference.name.as_str());
        let owner = self.read_one(ops, &key, Consistency::Serializable).await?;
        match owner {
            Some(owner) if !recognizes(&**owner.object()?, object) => {
                let why = format!(
                    "a webhook or policy changed it so that the selector of {} {:?} does not find it",
                    reference.kind, reference.name
                );
                Err(ApiError::forbidden_object(object.info(), &meta.name, why))
            }
            _ => Ok(()),
        }
    }

    /// Admits a change of a stored object, and asks the webhooks about it.
    pub(super) async fn admit_change(
        &self,
        permit: &Permit,
        change: ProposedChange,
        current: &Stored,
        dry_run: bool,
    ) -> Result<AdmittedChange, ApiError> {
        match change {
            ProposedChange::Internal(change) => Ok(change),
            ProposedChange::Deletion(change, options) => {
                let whole = (current.ops(), Subresource::None);
                let reviewer = self.reviewer(permit, Operation::Delete, whole, current.key(), dry_run);
                if let Some(mut reviewer) = reviewer.await? {
                    for (name, value) in options {
                        reviewer.options[name] = value;
                    }
                    reviewer.review_deletion(&**current.object()?).await?;
                }
                Ok(change)
            }
            ProposedChange::Update(mut change) => {
                let part = (current.ops(), change.part());
                let reviewer = self.reviewer(permit, Operation::Update, part, current.key(), dry_run);
                let Some(reviewer) = reviewer.await? else {
                    // Policies and their bindings never have a reviewer.
                    let admitted = change.admit(permit)?;
                    if let Some(object) = admitted.object() {
                        let old = current.object()?;
                        self.require_readable_params(permit, object, Some(&**old)).await?;
                    }
                    return Ok(admitted);
                };
                let old = current.object()?;
                let object = change.for_webhooks(permit);
                let object = reviewer
                    .mutate(object, Some(&**old), |object| change.mutate_again(object))
                    .await?;
                change.replace_object(permit, object)?;
                let admitted = change.admit(permit)?;
                reviewer
                    .validate(Some(admitted.object().unwrap_or(&**old)), Some(&**old))
                    .await?;
                Ok(admitted)
            }
        }
    }

    /// Asks the webhooks about an object that is carried out and not stored, such as an eviction, or about the options of a
    /// connection. Returns it as the webhooks changed it.
    ///
    /// # Errors
    /// [`Denied`](trireme_base::status::Reason::Denied), or [`WebhookFailed`](trireme_base::status::Reason::WebhookFailed).
    pub async fn review_order<T: Serialize + DeserializeOwned>(
        &self,
        permit: &RequestPermit,
        operation: Operation,
        kind: KindName,
        order: T,
        dry_run: bool,
    ) -> Result<T, ApiError> {
        let request = permit.request();
        let what = (request.ops(), request.subresource());
        let reviewer = self.reviewer(permit, operation, what, request.key(), dry_run);
        let Some(reviewer) = reviewer.await? else {
            return Ok(order);
        };
        let mut sent = serde_json::to_value(order).map_err(ApiError::webhook_failed)?;
        if operation == Operation::Create {
            // The request acts on the object in its path, so rules must not see other names.
            let mut meta: ObjectMeta = serde_json::from_value(sent["metadata"].take()).unwrap_or_default();
            place(Some(request), request.kind(), &mut meta)?;
            sent["metadata"] = serde_json::to_value(meta).map_err(ApiError::webhook_failed)?;
        }
        let (group, version, name) = kind;
        let separator = if group.is_empty() { "" } else { "/" };
        sent["apiVersion"] = format!("{group}{separator}{version}").into();
        sent["kind"] = name.into();
        let reviewed = reviewer.review_order(kind, sent).await?;
        serde_json::from_value(reviewed).map_err(ApiError::webhook_failed)
    }
}

/// Returns true if webhooks can apply to such a request at all.
fn is_reviewed(permit: &Permit, operation: Operation, info: &KindInfo, part: Subresource) -> bool {
    let is_possible = match (permit.request_info(), permit.identity().role()) {
        (Some(_), Role::Admin | Role::User | Role::Anonymous) => true,
        // A mirror pod can join a service. Its static pod runs without it.
        (Some(_), Role::Node) => operation == Operation::Create && (info.group, info.plural) == ("", "pods"),
        (Some(_), Role::Server | Role::System) => false,
        (None, _) if part == Subresource::Scale => permit.is_system(),
        (None, Role::System) if operation == Operation::Delete => {
            permit.identity().name() == selection::GARBAGE_COLLECTOR
        }
        (None, _) => permit.is_system() && operation == Operation::Create && is_from_template(info),
    };
    is_possible && !is_exempt(info)
}

/// Returns a request as rules see it, which do not depend on labels.
fn without_labels<'a>(
    operation: Operation,
    versions: &'a [ResourceVersion<'a>],
    part: Subresource,
    key: &'a ObjectKey,
) -> MatchedRequest<'a> {
    MatchedRequest {
        operation,
        versions,
        subresource: part.as_str(),
        namespace: &key.namespace,
        name: &key.name,
        namespace_labels: None,
        object_labels: [None, None],
    }
}

fn is_from_template(info: &KindInfo) -> bool {
    FROM_TEMPLATES.contains(&(info.group, info.plural))
}

fn resources_of(ops: &'static dyn KindOps) -> (Vec<&'static dyn KindOps>, Vec<ResourceVersion<'static>>) {
    let versions = versions_of(ops);
    let resources = versions.iter().map(|ops| ResourceVersion::of(ops.info())).collect();
    (versions, resources)
}

/// Returns the user of a request. Loops have the names that they have in Kubernetes, which rules and policies use.
fn user_of(permit: &Permit) -> Arc<UserInfo> {
    let identity = permit.identity();
    if identity.role() != Role::System {
        return identity.shared_user_info().clone();
    }
    Arc::new(account_of_controller(identity.name()))
}

fn options_of(permit: &Permit, operation: Operation, dry_run: bool) -> Value {
    let kind = match operation {
        Operation::Create => "CreateOptions",
        Operation::Update => "UpdateOptions",
        Operation::Delete => "DeleteOptions",
        Operation::Connect => return Value::Null,
    };
    let mut options = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
    if dry_run {
        options["dryRun"] = json!(["All"]);
    }
    if let Some(manager) = permit.manager().filter(|_| operation != Operation::Delete) {
        options["fieldManager"] = FieldManager::name(manager).into();
    }
    options
}
