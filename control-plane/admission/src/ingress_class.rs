//! Sets the default ingress class for ingresses that name none.

use trireme_kinds::object::Object;
use trireme_proto::api::networking::v1::{Ingress, IngressClass};

use super::{AdmissionLookup, AdmissionPlugin, AdmissionRequest, Operation, storage_class::newest};

/// Annotation of the default class.
const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";
/// Annotation with which older manifests name a class.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";

/// Sets the ingress class.
#[derive(Debug, Clone, Copy)]
pub struct DefaultIngressClass;

impl AdmissionPlugin for DefaultIngressClass {
    fn name(&self) -> &'static str {
        "DefaultIngressClass"
    }

    fn mutate(&self, request: &AdmissionRequest, object: &mut dyn Object, lookup: &dyn AdmissionLookup) {
        let has_old_class = object.metadata().annotations.contains_key(OLD_CLASS);
        let ingress = object
            .downcast_mut::<Ingress>()
            .filter(|_| request.operation == Operation::Create && !has_old_class);
        let spec = ingress.map(|ingress| ingress.spec.get_or_insert_default());
        if let Some(spec) = spec.filter(|spec| spec.ingress_class_name.is_none()) {
            spec.ingress_class_name = lookup.default_ingress_class();
        }
    }
}

/// Returns the default class: the newest of those marked as default, or the first by name if several are equally new.
pub fn default_of<'a>(classes: impl IntoIterator<Item = &'a IngressClass>) -> Option<&'a str> {
    let metadata = classes.into_iter().filter_map(|class| class.metadata.as_ref());
    newest(metadata.filter(|meta| meta.annotations.get(IS_DEFAULT).is_some_and(|value| value == "true")))
}
