//! Creates the service account `default` in every namespace.
//!
//! Keys are namespaces.

use std::collections::BTreeSet;

use trireme_admission::DEFAULT_SERVICE_ACCOUNT;
use trireme_kinds::{facts::owners, object::ObjectKey};
use trireme_proto::api::{
    core::v1::{Namespace, ServiceAccount},
    meta::v1::ObjectMeta,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller of default service accounts.
pub(crate) struct ServiceAccountController;

impl Controller for ServiceAccountController {
    fn name(&self) -> &'static str {
        "serviceaccount-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<Namespace>().is_some() {
            keys.insert(change.key.clone());
        }
        if change.of::<ServiceAccount>().is_some() && change.new.is_none() && change.key.name == DEFAULT_SERVICE_ACCOUNT
        {
            keys.insert(ObjectKey::new("", change.key.namespace.as_str()));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<Namespace>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let account = ObjectKey::new(key.name.as_str(), DEFAULT_SERVICE_ACCOUNT);
        if world.is_namespace_closed(&key.name) || world.get::<ServiceAccount>(&account).is_some() {
            return Outcome::default();
        }
        let metadata = ObjectMeta {
            namespace: account.namespace,
            name: account.name,
            ..ObjectMeta::default()
        };
        let account = ServiceAccount {
            metadata: Some(metadata),
            ..ServiceAccount::default()
        };
        Outcome {
            writes: vec![Write::Create(Box::new(account))],
            ..Outcome::default()
        }
    }
}
