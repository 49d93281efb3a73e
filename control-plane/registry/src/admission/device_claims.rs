//! Permissions for the status of device claims: only schedulers allocate devices, and only their drivers describe them.
//!
//! The subresources `binding` and `driver` exist only in roles, as in Kubernetes 1.36.

use std::collections::BTreeMap;

use trireme_auth::{Identity, Permit};
use trireme_base::status::ApiError;
use trireme_kinds::object::Object;
use trireme_policy::rbac::Access;
use trireme_proto::api::resource::v1::{AllocatedDeviceStatus, ResourceClaim, ResourceClaimStatus};
use trireme_world::account_tokens::account_of_user;

/// Attribute of a pod's token with the name of its node.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// Refuses a change of a claim's status that the client may not make. Objects of other kinds pass.
pub(super) fn refuse_status(permit: &Permit, object: &dyn Object, old: &dyn Object) -> Result<(), ApiError> {
    let claims = object
        .downcast_ref::<ResourceClaim>()
        .zip(old.downcast_ref::<ResourceClaim>());
    let (Some((claim, old)), Some(request)) = (claims, permit.request_info()) else {
        return Ok(());
    };
    let (info, meta, verb, empty) = (
        object.info(),
        object.metadata(),
        request.verb().as_str(),
        ResourceClaimStatus::default(),
    );
    let [new, old] = [claim, old].map(|claim| claim.status.as_ref().unwrap_or(&empty));
    let refuse = |why: String| Err(ApiError::forbidden_object(info, &meta.name, why));
    let binding = Access {
        verb,
        group: info.group,
        resource: info.plural,
        subresource: "binding",
        ..Access::default()
    };
    let is_reallocated = new.allocation != old.allocation;
    if (is_reallocated || new.reserved_for != old.reserved_for) && !permit.identity().try_may(binding)? {
        return refuse(format!(
            "status.allocation and status.reservedFor need the permission to {verb} resourceclaims/binding in all namespaces"
        ));
    }
    if is_reallocated && has_unrequested_admin_access(claim, new) {
        return refuse("status.allocation has adminAccess for a request without it".to_owned());
    }
    if is_reallocated && new.allocation.is_none() && new.devices.is_empty() {
        return Ok(());
    }
    let mut verbs = vec![format!("arbitrary-node:{verb}")];
    if is_on_allocated_node(permit.identity(), new) {
        verbs.push(format!("associated-node:{verb}"));
    }
    for name in changed_drivers([new, old]) {
        let may = |verb: &String| {
            permit.identity().may(Access {
                verb,
                subresource: "driver",
                namespace: &meta.namespace,
                name,
                ..binding
            })
        };
        if !verbs.iter().any(may) {
            let verbs = verbs.join(" or ");
            return refuse(format!(
                "status.devices needs the permission {verbs} for resourceclaims/driver named {name:?}"
            ));
        }
    }
    Ok(())
}

/// The label of the namespace was checked for the claim's requests, which cannot change.
fn has_unrequested_admin_access(claim: &ResourceClaim, status: &ResourceClaimStatus) -> bool {
    let is_requested = |name: &str| {
        let mut requests = claim
            .spec
            .iter()
            .flat_map(|spec| &spec.devices)
            .flat_map(|devices| &devices.requests);
        let exactly = requests
            .find(|request| request.name == name)
            .and_then(|request| request.exactly.as_ref());
        exactly.is_some_and(|exactly| exactly.admin_access == Some(true))
    };
    let devices = status.allocation.iter().flat_map(|allocation| &allocation.devices);
    let mut results = devices.flat_map(|devices| &devices.results);
    results.any(|result| result.admin_access == Some(true) && !is_requested(&result.request))
}

/// Returns true for the token of a pod on the one node that the allocation names.
fn is_on_allocated_node(identity: &Identity, status: &ResourceClaimStatus) -> bool {
    let selector = status
        .allocation
        .as_ref()
        .and_then(|allocation| allocation.node_selector.as_ref());
    let Some([term]) = selector.map(|selector| &selector.node_selector_terms[..]) else {
        return false;
    };
    let ([], [field]) = (&term.match_expressions[..], &term.match_fields[..]) else {
        return false;
    };
    let own = identity.user_info().extra.get(NODE_NAME);
    account_of_user(identity.user()).is_some()
        && (&*field.key, &*field.operator, field.values.len()) == ("metadata.name", "In", 1)
        && own.is_some_and(|own| own.items == field.values)
}

fn changed_drivers(versions: [&ResourceClaimStatus; 2]) -> impl Iterator<Item = &str> {
    let mut by_driver: BTreeMap<&str, [Vec<&AllocatedDeviceStatus>; 2]> = BTreeMap::new();
    for (index, status) in versions.into_iter().enumerate() {
        let mut devices: Vec<_> = status.devices.iter().collect();
        devices.sort_by_key(|device| (&device.pool, &device.device, &device.share_id));
        for device in devices {
            by_driver.entry(&device.driver).or_default()[index].push(device);
        }
    }
    by_driver
        .into_iter()
        .filter_map(|(driver, [new, old])| (new != old).then_some(driver))
}
