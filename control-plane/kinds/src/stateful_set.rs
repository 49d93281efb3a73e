//! StatefulSets: pods with a stable number, name and storage.

use std::collections::BTreeSet;

use prost::Message;
use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits,
};
use trireme_proto::api::{
    apps::v1::{
        RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetSpec, StatefulSetStatus, StatefulSetUpdateStrategy,
    },
    core::v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume, VolumeSource},
    meta::v1::Time,
};

use super::{
    columns::{AGE, age, column},
    persistent_volume_claim, pod_spec, spec_and_status,
    workload::{self, CONTAINERS, IMAGES},
};
use crate::{
    kind::{Kind, Scale, metadata_of},
    validation::{AsJson, labels, names, not_negative, report, shares},
};

const RETAIN: &str = "Retain";
const DELETE: &str = "Delete";

impl Kind for StatefulSet {
    const INFO: KindInfo = KindInfo {
        group: "apps",
        version: "v1",
        kind: "StatefulSet",
        plural: "statefulsets",
        singular: "statefulset",
        short_names: &["sts"],
        categories: &["all"],
        namespaced: true,
        subresources: &["status", "scale"],
        columns: &[
            column("Ready", "Pods that are ready, of those wanted."),
            AGE,
            CONTAINERS,
            IMAGES,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsLabel,
    };

    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        spec.revision_history_limit
            .get_or_insert(limits::DEFAULT_REVISION_HISTORY);
        default_text(&mut spec.pod_management_policy, "OrderedReady");
        workload::template_defaults(&mut spec.template);
        let strategy = spec.update_strategy.get_or_insert_default();
        // A manifest that names the type gets no `rollingUpdate`, so that it can change to `OnDelete` later.
        if strategy.r#type.is_empty() {
            strategy.r#type = "RollingUpdate".into();
            strategy.rolling_update.get_or_insert_default();
        }
        if let ("RollingUpdate", Some(rolling)) = (strategy.r#type.as_str(), &mut strategy.rolling_update) {
            rolling.partition.get_or_insert(0);
            rolling.max_unavailable.get_or_insert_with(|| 1.into());
        }
        let retention = spec.persistent_volume_claim_retention_policy.get_or_insert_default();
        default_text(&mut retention.when_deleted, RETAIN);
        default_text(&mut retention.when_scaled, RETAIN);
        spec.volume_claim_templates.iter_mut().for_each(claim_defaults);
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| validate_spec(&spec, errors));
    }

    fn validate_create(&self, errors: &mut FieldErrors) {
        // Claim templates never change later, and older ones might break today's rules.
        let Some(spec) = &self.spec else { return };
        let claims = &spec.volume_claim_templates;
        if let Some(most_bytes) = limits::CLAIM_LABELS_BYTES.checked_div(claims.len())
            && spec.selector.as_ref().map_or(0, Message::encoded_len) > most_bytes
        {
            errors.field("spec.selector", |errors| errors.too_long(most_bytes));
        }
        errors.field("spec.volumeClaimTemplates", |errors| {
            if claims.len() > limits::CLAIM_TEMPLATES {
                return errors.too_many(claims.len(), limits::CLAIM_TEMPLATES);
            }
            for (index, claim) in claims.iter().enumerate() {
                let spec = claim.spec.clone().unwrap_or_default();
                errors.index(index, |errors| {
                    errors.field("spec", |errors| persistent_volume_claim::validate_spec(&spec, errors));
                });
            }
        });
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (
            self.spec.clone().unwrap_or_default(),
            old.spec.clone().unwrap_or_default(),
        );
        let as_if_unchanged = StatefulSetSpec {
            replicas: old.replicas,
            ordinals: old.ordinals,
            template: old.template.clone(),
            update_strategy: old.update_strategy.clone(),
            revision_history_limit: old.revision_history_limit,
            persistent_volume_claim_retention_policy: old.persistent_volume_claim_retention_policy.clone(),
            min_ready_seconds: old.min_ready_seconds,
            ..new
        };
        if as_if_unchanged != old {
            errors.field("spec", |errors| {
                errors.forbidden(
                    "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
                     'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
                     'minReadySeconds' are forbidden",
                );
            });
        }
    }

    fn validate_status_update(&self, old: &Self, errors: &mut FieldErrors) {
        let status = self.status.clone().unwrap_or_default();
        let collisions_before = old.status.as_ref().and_then(|status| status.collision_count);
        errors.field("status", |errors| validate_status(&status, collisions_before, errors));
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let template = self.spec.as_ref().and_then(|spec| spec.template.as_ref());
        let mut found = workload::warnings(self, old, "spec.template", template, None);
        let spec = self.spec.clone().unwrap_or_default();
        for (index, claim) in spec.volume_claim_templates.iter().enumerate() {
            if let Some(claim) = &claim.spec {
                let path = format!("spec.volumeClaimTemplates[{index}].spec");
                pod_spec::warnings::claim(&path, claim, &mut found);
            }
        }
        if spec.revision_history_limit.is_some_and(|limit| limit < 0) {
            found.push(
                "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is \
                 recommended"
                    .into(),
            );
        }
        found
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.as_ref();
        let [containers, images] = workload::template_cells(spec.and_then(|spec| spec.template.as_ref()));
        let ready = self.status.as_ref().map_or(0, |status| status.ready_replicas);
        vec![
            format!("{ready}/{}", spec.and_then(|spec| spec.replicas).unwrap_or(0)),
            age(metadata_of(self), now),
            containers,
            images,
        ]
    }

    fn scale(&self) -> Option<Scale> {
        let spec = self.spec.as_ref();
        Some(Scale {
            spec_replicas: spec.and_then(|spec| spec.replicas).unwrap_or(0),
            status_replicas: self.status.as_ref().map_or(0, |status| status.replicas),
            selector: spec
                .and_then(|spec| spec.selector.as_ref())
                .map(labels::selector_text)
                .unwrap_or_default(),
        })
    }

    fn set_replicas(&mut self, replicas: i32) {
        self.spec.get_or_insert_default().replicas = Some(replicas);
    }
}

fn default_text(value: &mut String, default: &str) {
    if value.is_empty() {
        *value = default.into();
    }
}

fn claim_defaults(claim: &mut PersistentVolumeClaim) {
    claim.metadata.get_or_insert_default();
    default_text(&mut claim.status.get_or_insert_default().phase, "Pending");
    persistent_volume_claim::spec_defaults(claim.spec.get_or_insert_default());
}

fn validate_spec(spec: &StatefulSetSpec, errors: &mut FieldErrors) {
    errors.field("podManagementPolicy", |errors| {
        match spec.pod_management_policy.as_str() {
            "" => errors.required(""),
            "OrderedReady" | "Parallel" => {}
            other => errors.invalid(other, "must be 'OrderedReady' or 'Parallel'"),
        }
    });
    let strategy = spec.update_strategy.clone().unwrap_or_default();
    errors.field("updateStrategy", |errors| validate_strategy(&strategy, errors));
    let retention = spec
        .persistent_volume_claim_retention_policy
        .clone()
        .unwrap_or_default();
    errors.field("persistentVolumeClaimRetentionPolicy", |errors| {
        for (field, policy) in [
            ("whenDeleted", &retention.when_deleted),
            ("whenScaled", &retention.when_scaled),
        ] {
            if ![RETAIN, DELETE].contains(&policy.as_str()) {
                errors.field(field, |errors| errors.not_supported(policy, &[RETAIN, DELETE]));
            }
        }
    });
    for (field, value) in [
        ("replicas", spec.replicas.unwrap_or(0)),
        ("minReadySeconds", spec.min_ready_seconds),
        ("ordinals.start", spec.ordinals.map_or(0, |ordinals| ordinals.start)),
    ] {
        errors.field(field, |errors| not_negative(value.into(), errors));
    }
    if !spec.service_name.is_empty() {
        errors.field("serviceName", |errors| {
            report(&spec.service_name, names::dns_label(&spec.service_name), errors);
        });
    }
    let selector = spec.selector.as_ref();
    workload::validate_selector(selector, "empty selector is invalid for statefulset", errors);
    let template = spec
        .template
        .clone()
        .map(|template| with_claims(template, &spec.volume_claim_templates));
    workload::validate_template(
        "StatefulSet",
        template.as_ref(),
        |pod_labels| selector.is_none_or(|selector| labels::matches(selector, pod_labels)),
        errors,
    );
}

/// Returns the template as the pods will have it. Volumes for claims replace those of the same name.
fn with_claims(mut template: PodTemplateSpec, claims: &[PersistentVolumeClaim]) -> PodTemplateSpec {
    let spec = template.spec.get_or_insert_default();
    let name_of = |claim: &PersistentVolumeClaim| claim.metadata.as_ref().map(|meta| meta.name.clone());
    let all = claims.iter().map(|claim| name_of(claim).unwrap_or_default());
    let mut open: BTreeSet<String> = all.clone().collect();
    spec.volumes.retain(|volume| !open.contains(&volume.name));
    for name in all {
        if !open.remove(&name) {
            continue;
        }
        let source = PersistentVolumeClaimVolumeSource {
            claim_name: name.clone(),
            read_only: false,
        };
        spec.volumes.push(Volume {
            name,
            volume_source: Some(VolumeSource {
                persistent_volume_claim: Some(source),
                ..VolumeSource::default()
            }),
        });
    }
    template
}

fn validate_strategy(strategy: &StatefulSetUpdateStrategy, errors: &mut FieldErrors) {
    match (strategy.r#type.as_str(), &strategy.rolling_update) {
        ("", _) => errors.required(""),
        ("OnDelete", Some(rolling)) => errors.field("rollingUpdate", |errors| {
            errors.invalid(AsJson(rolling), "only allowed for updateStrategy 'RollingUpdate'");
        }),
        ("RollingUpdate", Some(rolling)) => errors.field("rollingUpdate", |errors| {
            validate_rolling_update(rolling, errors);
        }),
        ("OnDelete" | "RollingUpdate", None) => {}
        (_, _) => errors.invalid(AsJson(strategy), "must be 'RollingUpdate' or 'OnDelete'"),
    }
}

fn validate_rolling_update(rolling: &RollingUpdateStatefulSetStrategy, errors: &mut FieldErrors) {
    errors.field("partition", |errors| {
        not_negative(rolling.partition.unwrap_or(0).into(), errors);
    });
    let unavailable = rolling.max_unavailable.as_ref();
    if unavailable.is_some() {
        errors.field("maxUnavailable", |errors| {
            shares::number_or_percent(unavailable, errors);
            if shares::is_zero(unavailable) {
                errors.invalid(AsJson(&rolling.max_unavailable), "cannot be 0");
            }
            shares::at_most_all(unavailable, errors);
        });
    }
}

fn validate_status(status: &StatefulSetStatus, collisions_before: Option<i32>, errors: &mut FieldErrors) {
    let parts = [
        ("readyReplicas", status.ready_replicas),
        ("currentReplicas", status.current_replicas),
        ("updatedReplicas", status.updated_replicas),
        ("availableReplicas", status.available_replicas),
    ];
    errors.field("replicas", |errors| not_negative(status.replicas.into(), errors));
    for (field, value) in parts {
        errors.field(field, |errors| not_negative(value.into(), errors));
    }
    errors.field("observedGeneration", |errors| {
        not_negative(status.observed_generation, errors);
    });
    workload::validate_collisions(status.collision_count, collisions_before, errors);
    for (field, value) in parts {
        if value > status.replicas {
            errors.field(field, |errors| {
                errors.invalid(value, "cannot be greater than status.replicas");
            });
        }
    }
    if status.available_replicas > status.ready_replicas {
        errors.field("availableReplicas", |errors| {
            errors.invalid(status.available_replicas, "cannot be greater than status.readyReplicas");
        });
    }
}
