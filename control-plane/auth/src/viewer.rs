//! Permissions of a user of the web page, whose views combine objects of many kinds.

use futures::FutureExt;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::status::ApiError;
use trireme_kv::flow_control::Flow;
use trireme_policy::{audit::Target, rbac::Access};
use trireme_proto::api::meta::v1::Time;

use super::{Identity, PermissionEnd, Role, credentials::permission_lost, permit::no_credentials};

/// Resources, by group and plural, of which a user must be able to list one to work in a namespace.
const OF_NAMESPACES: [(&str, &str); 4] = [
    ("", "pods"),
    ("apps", "deployments"),
    ("", "services"),
    ("", "configmaps"),
];

/// A caller who may ask for views. It has no permission of its own: each view checks the kinds that it shows.
#[derive(Debug, Clone)]
pub struct Viewer {
    identity: Identity,
    flow: Flow,
}

impl Viewer {
    /// Admits a request for the view at `path`.
    ///
    /// # Errors
    /// `Unauthorized` for a stranger, `Forbidden` for a node, `TooManyRequests` if the caller's priority level has no seats.
    pub fn authorize(identity: &Identity, path: &str) -> Result<Self, ApiError> {
        if identity.role() == Role::Anonymous {
            return Err(no_credentials());
        }
        if identity.node_name().is_some() {
            return Err(ApiError::forbidden(format!(
                "{identity} is a node, and may not use the web page"
            )));
        }
        let target = Target::Path { verb: "get", path };
        let priority = identity.authorizer().priority(identity.user_info(), target);
        if let Some(priority) = &priority {
            identity.note(|notes| notes.set_flow(priority.uids.clone()));
            priority.require_open()?;
        }
        Ok(Self {
            identity: identity.clone(),
            flow: priority.and_then(|priority| priority.flow).unwrap_or(identity.flow()),
        })
    }

    /// Returns the user's identity.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the flow in which the viewer waits for seats.
    pub fn flow(&self) -> Flow {
        self.flow
    }

    /// Returns true if the viewer may list a kind in a namespace, or in all if it is empty.
    pub fn may_list(&self, info: &KindInfo, namespace: &str) -> bool {
        // A binding in a namespace grants nothing outside of it.
        let namespace = if info.namespaced { namespace } else { "" };
        self.may("list", (info.group, info.plural), namespace, "")
    }

    /// Returns true if the viewer may know that a namespace exists.
    pub fn sees_namespace(&self, name: &str) -> bool {
        self.may("list", ("", "namespaces"), "", "")
            || self.may("get", ("", "namespaces"), name, name)
            || OF_NAMESPACES
                .into_iter()
                .any(|resource| self.may("list", resource, name, ""))
    }

    /// Returns true if the viewer may see servers, alarms and backups. The metrics tell the same.
    pub fn sees_servers(&self) -> bool {
        self.identity.require_path("get", "/metrics").is_ok()
    }

    fn may(&self, verb: &str, (group, resource): (&str, &str), namespace: &str, name: &str) -> bool {
        let access = Access {
            verb,
            group,
            resource,
            subresource: "",
            namespace,
            name,
        };
        self.identity.passes_constraint(access) == Ok(true) && self.identity.may(access)
    }

    /// Returns the moment at which the viewer's credentials end, or at which it `has_use` for a view no more.
    pub fn end(&self, now: Time, has_use: impl Fn(&Self) -> bool + Send + Sync + 'static) -> PermissionEnd {
        let viewer = self.clone();
        let refusal = move |identity: &Identity| {
            let message = || format!("User \"{identity}\" may not see anything here; ask for a role such as `view`");
            (!has_use(&viewer)).then(|| ApiError::forbidden(message()))
        };
        PermissionEnd::at(permission_lost(self.identity.clone(), None, refusal, now.seconds).boxed())
    }
}
