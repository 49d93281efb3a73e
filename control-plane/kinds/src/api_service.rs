//! APIServices: servers of versions of API groups. Those without a service are the cluster's own.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    apiregistration::v1::{ApiService, ApiServiceSpec},
    meta::v1::Time,
};

use super::{
    columns::{AGE, age, column},
    webhook::DEFAULT_PORT,
};
use crate::{
    facts::conditions,
    kind::{Kind, metadata_of},
    validation::{names, report},
};

/// Condition of an API server that answers.
pub const AVAILABLE: &str = "Available";
const GROUP_PRIORITY_MAX: i32 = 20_000;
const VERSION_PRIORITY_MAX: i32 = 1_000;

impl Kind for ApiService {
    const INFO: KindInfo = KindInfo {
        group: "apiregistration.k8s.io",
        version: "v1",
        kind: "APIService",
        plural: "apiservices",
        singular: "apiservice",
        short_names: &[],
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &["status"],
        columns: &[
            column("Service", "Service of the API server."),
            column("Available", "True if the API server answers."),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::PathSegment,
    };

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if let Some(service) = &mut spec.service {
            service.port.get_or_insert(DEFAULT_PORT);
        }
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(Default::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        let name = &metadata_of(self).name;
        let expected = format!("{}.{}", spec.version, spec.group);
        if *name != expected {
            errors.field("metadata.name", |errors| {
                errors.invalid(
                    name,
                    format_args!("must be `spec.version+\".\"+spec.group`: {expected:?}"),
                );
            });
        }
        errors.field("spec", |errors| validate_spec(&spec, errors));
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let service = self.spec.as_ref().and_then(|spec| spec.service.as_ref());
        let conditions = self.status.as_ref().map_or(&[][..], |status| &status.conditions);
        let available = conditions::find(conditions, AVAILABLE).map_or_else(
            || "Unknown".to_owned(),
            |condition| match (condition.status.as_str(), condition.reason.as_str()) {
                ("True", _) | (_, "") => condition.status.clone(),
                (status, reason) => format!("{status} ({reason})"),
            },
        );
        vec![
            service.map_or_else(
                || "Local".to_owned(),
                |service| format!("{}/{}", service.namespace, service.name),
            ),
            available,
            age(metadata_of(self), now),
        ]
    }
}

fn validate_spec(spec: &ApiServiceSpec, errors: &mut FieldErrors) {
    errors.field("group", |errors| match spec.group.as_str() {
        "" if spec.version != "v1" => {
            errors.required("only v1 may have an empty group and it better be legacy kube");
        }
        "" => {}
        group => report(group, names::dns_subdomain(group), errors),
    });
    errors.field("version", |errors| {
        report(&spec.version, names::dns_1035_label(&spec.version), errors);
    });
    for (field, value, max) in [
        ("groupPriorityMinimum", spec.group_priority_minimum, GROUP_PRIORITY_MAX),
        ("versionPriority", spec.version_priority, VERSION_PRIORITY_MAX),
    ] {
        if !(1..=max).contains(&value) {
            errors.field(field, |errors| {
                errors.invalid(value, format_args!("must be positive and less than {max}"));
            });
        }
    }
    let (has_bundle, is_insecure) = (!spec.ca_bundle.is_empty(), spec.insecure_skip_tls_verify);
    let Some(service) = &spec.service else {
        if has_bundle {
            let bytes = format!("{} bytes", spec.ca_bundle.len());
            errors.field("caBundle", |errors| {
                errors.invalid(&bytes, "local APIServices may not have a caBundle");
            });
        }
        if is_insecure {
            errors.field("insecureSkipTLSVerify", |errors| {
                errors.invalid(true, "local APIServices may not have insecureSkipTLSVerify");
            });
        }
        return;
    };
    errors.field("service", |errors| {
        for (field, value) in [("namespace", &service.namespace), ("name", &service.name)] {
            if value.is_empty() {
                errors.field(field, |errors| errors.required(""));
            }
        }
        let port = service.port.unwrap_or_default();
        let complaints = names::port_number(port.into());
        if !complaints.is_empty() {
            errors.field("port", |errors| {
                errors.invalid(port, format_args!("port is not valid: {}", complaints.join(", ")));
            });
        }
    });
    if is_insecure && has_bundle {
        errors.field("insecureSkipTLSVerify", |errors| {
            errors.invalid(true, "may not be true if caBundle is present");
        });
    }
}
