//! ResourceClaims: what pods want of devices, and which ones they have got.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits::{CLAIM_USERS, DEVICES_PER_CLAIM},
};
use trireme_proto::api::{
    meta::v1::Time,
    resource::v1::{ResourceClaim, ResourceClaimStatus},
};

use super::{
    columns::{AGE, age, column},
    device_requests,
};
use crate::{
    facts::owners,
    kind::{Kind, metadata_of},
    validation::unchanged,
};

impl Kind for ResourceClaim {
    const INFO: KindInfo = KindInfo {
        group: "resource.k8s.io",
        version: "v1",
        kind: "ResourceClaim",
        plural: "resourceclaims",
        singular: "resourceclaim",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &["status"],
        columns: &[column("State", "State of the claim's allocation and reservation."), AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        device_requests::set_defaults(spec.devices.get_or_insert_default());
    }

    fn prepare_create(&mut self) {
        self.status = Some(ResourceClaimStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let devices = self.spec.clone().and_then(|spec| spec.devices).unwrap_or_default();
        errors.field("spec", |errors| {
            errors.field("devices", |errors| device_requests::validate(&devices, errors));
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        errors.field("spec", |errors| unchanged(&self.spec, &old.spec, errors));
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (
            self.status.clone().unwrap_or_default(),
            old.status.clone().unwrap_or_default(),
        );
        errors.field("status", |errors| {
            errors.field("reservedFor", |errors| validate_users(&new, errors));
            errors.field("allocation", |errors| {
                if new.allocation.is_some() && old.allocation.is_some() {
                    unchanged(&new.allocation, &old.allocation, errors);
                }
                let devices = new
                    .allocation
                    .as_ref()
                    .and_then(|allocation| allocation.devices.as_ref());
                let count = devices.map_or(0, |devices| devices.results.len());
                if count > DEVICES_PER_CLAIM {
                    errors.too_many(count, DEVICES_PER_CLAIM);
                }
            });
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let status = self.status.as_ref();
        let states = [
            ("deleted", owners::is_terminating(self)),
            ("allocated", status.is_some_and(|status| status.allocation.is_some())),
            ("reserved", status.is_some_and(|status| !status.reserved_for.is_empty())),
        ];
        let states: Vec<&str> = states
            .iter()
            .filter(|(_, holds)| *holds)
            .map(|(state, _)| *state)
            .collect();
        let state = match &states[..] {
            [] => "pending".to_owned(),
            states => states.join(","),
        };
        vec![state, age(metadata_of(self), now)]
    }
}

fn validate_users(status: &ResourceClaimStatus, errors: &mut FieldErrors) {
    let users = &status.reserved_for;
    if users.len() > CLAIM_USERS {
        errors.too_many(users.len(), CLAIM_USERS);
    }
    if !users.is_empty() && status.allocation.is_none() {
        errors.forbidden("may not be specified when `allocated` is not set");
    }
    let mut uids = BTreeSet::new();
    for (index, user) in users.iter().enumerate() {
        errors.index(index, |errors| {
            for (field, text) in [("resource", &user.resource), ("name", &user.name), ("uid", &user.uid)] {
                if text.is_empty() {
                    errors.field(field, |errors| errors.required(""));
                }
            }
            if !uids.insert(&user.uid) {
                errors.field("uid", |errors| errors.duplicate(&user.uid));
            }
        });
    }
}
