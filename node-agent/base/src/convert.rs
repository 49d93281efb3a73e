//! Converts times and quantities between Kubernetes' types and the agent's.

use crate::time::Moment;
use trireme_proto::api::meta::v1::{Quantity, Time};
use trireme_proto::quantity::{Amount, Format};

/// Converts a moment to whole seconds.
pub fn time(moment: Moment) -> Time {
    Time {
        seconds: moment.seconds(),
        nanos: 0,
    }
}

/// Converts a moment to an optional field.
pub fn optional_time(moment: Moment) -> Option<Time> {
    (!moment.is_unset()).then(|| time(moment))
}

/// Returns a quantity in thousandths of its unit, or `None` if it is invalid.
pub fn quantity_value(quantity: &Quantity) -> Option<i128> {
    quantity.amount().ok().map(|amount| i128::from(amount.milli_value()))
}

/// Quantity of bytes.
pub fn bytes(count: i64) -> Quantity {
    Quantity::from(Amount::from_units(count, Format::BinarySi))
}

/// Quantity without a unit.
pub fn count(count: i64) -> Quantity {
    Quantity::from(Amount::from_units(count, Format::DecimalSi))
}

/// Quantity of CPU, in thousandths of one processor.
pub fn cpu_millis(millis: i64) -> Quantity {
    Quantity::from(Amount::from_milli(millis))
}
