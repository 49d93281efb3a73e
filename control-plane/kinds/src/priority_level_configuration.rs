//! PriorityLevelConfigurations: priority levels of API requests.
//!
//! The servers have three levels of their own, to which these are mapped. Shares and queues are stored, but have no effect.

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{CellType, KindInfo, NameRule},
};
use trireme_proto::api::{
    flowcontrol::v1::{
        LimitResponse, LimitedPriorityLevelConfiguration, PriorityLevelConfiguration, QueuingConfiguration,
    },
    meta::v1::Time,
};

use super::{
    columns::{AGE, NONE, age, column},
    flow_defaults, spec_and_status,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{AsJson, in_range},
};

const EXEMPT: &str = "exempt";
const DEFAULT_SHARES: i32 = 30;
const DEFAULT_QUEUES: i32 = 64;
const DEFAULT_HAND_SIZE: i32 = 8;
const DEFAULT_QUEUE_LENGTH: i32 = 50;
const QUEUES_MAX: i32 = 10_000_000;
/// Bits of the hash that deals the queues of a flow.
const HASH_BITS: f64 = 60.0;

impl Kind for PriorityLevelConfiguration {
    const INFO: KindInfo = KindInfo {
        group: "flowcontrol.apiserver.k8s.io",
        version: "v1",
        kind: "PriorityLevelConfiguration",
        plural: "prioritylevelconfigurations",
        singular: "prioritylevelconfiguration",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &["status"],
        columns: &[
            column("Type", "Type of the level: Limited or Exempt."),
            column("NominalConcurrencyShares", "Share of the server's seats.").of(CellType::IntegerInText),
            column("Queues", "Number of queues.").of(CellType::IntegerInText),
            column("HandSize", "Number of queues that a flow may use.").of(CellType::IntegerInText),
            column("QueueLengthLimit", "Maximum number of requests in a queue.").of(CellType::IntegerInText),
            AGE,
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        if let Some(limited) = &mut spec.limited {
            limited.nominal_concurrency_shares.get_or_insert(DEFAULT_SHARES);
            limited.lendable_percent.get_or_insert(0);
            let queuing = limited
                .limit_response
                .as_mut()
                .and_then(|response| response.queuing.as_mut());
            if let Some(queuing) = queuing {
                for (value, default) in [
                    (&mut queuing.queues, DEFAULT_QUEUES),
                    (&mut queuing.hand_size, DEFAULT_HAND_SIZE),
                    (&mut queuing.queue_length_limit, DEFAULT_QUEUE_LENGTH),
                ] {
                    if *value == 0 {
                        *value = default;
                    }
                }
            }
        }
        if spec.r#type == "Exempt" {
            let exempt = spec.exempt.get_or_insert_default();
            exempt.nominal_concurrency_shares.get_or_insert(0);
            exempt.lendable_percent.get_or_insert(0);
        }
        self.status.get_or_insert_default();
    }

    spec_and_status!();

    fn validate(&self, errors: &mut FieldErrors) {
        let (name, spec) = (&metadata_of(self).name, self.spec.clone().unwrap_or_default());
        errors.field("spec", |errors| {
            if (name == EXEMPT) != (spec.r#type == "Exempt") {
                errors.field("type", |errors| {
                    errors.invalid(&spec.r#type, "type must be 'Exempt' if and only if name is 'exempt'");
                });
            }
            match (spec.r#type.as_str(), &spec.limited) {
                ("Exempt", Some(_)) => errors.field("limited", |errors| {
                    errors.forbidden("must be nil if the type is not Limited");
                }),
                ("Limited", None) => errors.field("limited", |errors| {
                    errors.required("must not be empty when type is Limited");
                }),
                ("Limited", Some(limited)) => {
                    errors.field("limited", |errors| validate_limits(limited, errors));
                    if spec.exempt.is_some() {
                        errors.field("exempt", |errors| {
                            errors.forbidden("must be nil if the type is Limited");
                        });
                    }
                }
                ("Exempt", None) => {}
                (other, _) => errors.field("type", |errors| errors.not_supported(other, &["Exempt", "Limited"])),
            }
            // The settings of the level without limits may change.
            let fixed = flow_defaults::fixed_level(name).map(|mut fixed| {
                if name == EXEMPT {
                    fixed.exempt.clone_from(&spec.exempt);
                }
                fixed
            });
            if fixed.is_some_and(|fixed| fixed != spec) {
                errors.invalid(
                    AsJson(&spec),
                    format_args!("spec of '{name}' must equal the fixed value"),
                );
            }
        });
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let is_default = flow_defaults::priority_levels()
            .iter()
            .any(|default| default.spec == self.spec);
        if is_default {
            return Vec::new();
        }
        vec![
            "spec: shares and queues have no effect; requests of a flow share the seats evenly with other flows".into(),
        ]
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let limited = spec.limited.as_ref();
        let queuing = limited
            .and_then(|limited| limited.limit_response.as_ref())
            .and_then(|response| response.queuing.as_ref());
        let number = |value: Option<i32>| value.map_or_else(|| NONE.to_owned(), |value| value.to_string());
        vec![
            spec.r#type.clone(),
            number(limited.and_then(|limited| limited.nominal_concurrency_shares)),
            number(queuing.map(|queuing| queuing.queues)),
            number(queuing.map(|queuing| queuing.hand_size)),
            number(queuing.map(|queuing| queuing.queue_length_limit)),
            age(metadata_of(self), now),
        ]
    }
}

fn validate_limits(limited: &LimitedPriorityLevelConfiguration, errors: &mut FieldErrors) {
    errors.field("nominalConcurrencyShares", |errors| {
        let shares = limited.nominal_concurrency_shares.unwrap_or(DEFAULT_SHARES);
        if shares < 0 {
            errors.invalid(shares, "must be a non-negative integer");
        }
    });
    errors.field("lendablePercent", |errors| {
        in_range(limited.lendable_percent.unwrap_or(0).into(), 0, 100, errors);
    });
    if let Some(percent) = limited.borrowing_limit_percent.filter(|percent| *percent < 0) {
        errors.field("borrowingLimitPercent", |errors| {
            errors.invalid(percent, "if specified, must be a non-negative integer");
        });
    }
    let response = limited.limit_response.clone().unwrap_or_default();
    errors.field("limitResponse", |errors| validate_response(&response, errors));
}

fn validate_response(response: &LimitResponse, errors: &mut FieldErrors) {
    match (response.r#type.as_str(), &response.queuing) {
        ("Reject", None) => {}
        ("Reject", Some(_)) => errors.field("queuing", |errors| {
            errors.forbidden("must be nil if limited.limitResponse.type is not Limited");
        }),
        ("Queue", None) => errors.field("queuing", |errors| {
            errors.required("must not be empty if limited.limitResponse.type is Limited");
        }),
        ("Queue", Some(queuing)) => errors.field("queuing", |errors| validate_queues(queuing, errors)),
        (other, _) => errors.field("type", |errors| errors.not_supported(other, &["Queue", "Reject"])),
    }
}

fn validate_queues(queuing: &QueuingConfiguration, errors: &mut FieldErrors) {
    let QueuingConfiguration {
        queues,
        hand_size,
        queue_length_limit,
    } = *queuing;
    errors.field("queueLengthLimit", |errors| {
        if queue_length_limit <= 0 {
            errors.invalid(queue_length_limit, "must be positive");
        }
    });
    errors.field("queues", |errors| {
        if queues <= 0 {
            errors.invalid(queues, "must be positive");
        } else if queues > QUEUES_MAX {
            errors.invalid(queues, format_args!("must not be greater than {QUEUES_MAX}"));
        }
    });
    errors.field("handSize", |errors| {
        if hand_size <= 0 {
            errors.invalid(hand_size, "must be positive");
        } else if hand_size > queues {
            errors.invalid(hand_size, format_args!("should not be greater than queues ({queues})"));
        } else if f64::from(queues).log2() * f64::from(hand_size) > HASH_BITS {
            errors.invalid(
                hand_size,
                format_args!("a hand of {hand_size} of {queues} queues needs more than {HASH_BITS} bits"),
            );
        }
    });
}
