//! ServiceCIDRs: ranges from which services get their cluster IPs.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    meta::v1::Time,
    networking::v1::{ServiceCidr, ServiceCidrStatus},
};

use super::columns::{AGE, age, column};
use crate::{
    kind::{Kind, metadata_of},
    validation::{AsJson, IMMUTABLE, names, report},
};

/// Maximum number of ranges: one of each address family.
const RANGES_MAX: usize = 2;

impl Kind for ServiceCidr {
    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "ServiceCIDR",
        plural: "servicecidrs",
        singular: "servicecidr",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &["status"],
        columns: &[column("CIDRs", "Its ranges."), AGE],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default();
        self.status.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        self.status = Some(ServiceCidrStatus::default());
    }

    fn prepare_update(&mut self, old: &Self) {
        self.status.clone_from(&old.status);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        errors.field("spec.cidrs", |errors| validate_ranges(ranges(self), errors));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (ranges(self), ranges(old));
        errors.field("spec.cidrs", |errors| {
            // A second address family can be added.
            let is_extended = old.len() == 1 && new.len() == RANGES_MAX;
            if new.len() != old.len() && !is_extended {
                return errors.invalid(AsJson(&new), IMMUTABLE);
            }
            for (index, (new, old)) in new.iter().zip(old).enumerate() {
                if new != old {
                    errors.index(index, |errors| errors.invalid(new, IMMUTABLE));
                }
            }
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        vec![ranges(self).join(","), age(metadata_of(self), now)]
    }
}

fn ranges(object: &ServiceCidr) -> &[String] {
    object.spec.as_ref().map_or(&[], |spec| &spec.cidrs)
}

fn validate_ranges(ranges: &[String], errors: &mut FieldErrors) {
    if ranges.is_empty() {
        return errors.required("at least one CIDR required");
    }
    if ranges.len() > RANGES_MAX {
        return errors.invalid(AsJson(&ranges), "may only hold up to 2 values");
    }
    for (index, range) in ranges.iter().enumerate() {
        errors.index(index, |errors| report(range, names::canonical_cidr(range), errors));
    }
    if let [one, other] = ranges
        && one.contains(':') == other.contains(':')
    {
        errors.invalid(
            AsJson(&ranges),
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64",
        );
    }
}
