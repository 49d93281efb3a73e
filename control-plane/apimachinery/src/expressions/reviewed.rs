//! Values of the variables: what expressions see of one request.

use serde_json::Value;
use trireme_cel::{Authorizer, Bindings, ResourceTarget, Value as CelValue};

use super::{AUTHORIZER, REQUEST_RESOURCE};

/// Attributes of a request, which do not depend on the version of the object.
#[derive(Debug, Clone, Copy)]
pub struct ReviewedRequest<'a> {
    /// Namespace of the object; `null` for a cluster-scoped one.
    pub namespace: &'a Value,
    /// Permissions of the user.
    pub authorizer: &'a dyn Authorizer,
    /// Object of the request, to ask for permissions.
    pub resource: &'a ResourceTarget,
}

/// One request, in the version that a webhook or policy wants.
#[derive(Debug, Clone, Copy)]
pub struct Reviewed<'a> {
    /// The new object; `null` for a deletion.
    pub object: &'a Value,
    /// The stored object; `null` for a new one.
    pub old_object: &'a Value,
    /// Attributes as in an `AdmissionReview`, without the objects.
    pub attributes: &'a Value,
    /// The request.
    pub request: ReviewedRequest<'a>,
}

impl<'a> Reviewed<'a> {
    /// Returns the values of the variables, without the namespace.
    pub(super) fn bindings(self, params: &'a Value) -> Bindings<'a> {
        let mut bindings = Bindings::new();
        for (name, value) in [
            ("object", self.object),
            ("oldObject", self.old_object),
            ("request", self.attributes),
            ("params", params),
        ] {
            bindings.bind(name, CelValue::from_data(value));
        }
        bindings.bind("namespaceObject", CelValue::Null);
        bindings.bind(AUTHORIZER, CelValue::authorizer(self.request.authorizer));
        let check = CelValue::resource_check(self.request.authorizer, self.request.resource.clone());
        bindings.bind(REQUEST_RESOURCE, check);
        bindings
    }

    /// Returns the values of all variables.
    pub fn all_bindings(self, params: &'a Value) -> Bindings<'a> {
        let mut bindings = self.bindings(params);
        bindings.bind("namespaceObject", CelValue::from_data(self.request.namespace));
        bindings
    }
}
