//! Writes whole numbers without a fraction, as Kubernetes does. Clients in Go cannot read `1.0` into an integer.

use serde_json::Value;

/// Smallest number that is too large for an `i64`.
const BEYOND_INTEGERS: f64 = i64::MAX as f64;

/// Turns each number without a fraction into an integer.
pub(crate) fn make_whole(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.values_mut().for_each(make_whole),
        Value::Array(items) => items.iter_mut().for_each(make_whole),
        Value::Number(number) => {
            let float = number.as_f64().filter(|_| number.is_f64());
            if let Some(whole) = float.filter(|float| float.fract() == 0.0 && float.abs() < BEYOND_INTEGERS) {
                *number = (whole as i64).into();
            }
        }
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::Schema;

    #[test]
    fn only_whole_numbers_change() {
        let mut object = json!({"spec": {"a": 1.0, "b": [-2e3, 1.5, 1e19], "c": 9_007_199_254_740_993_i64}});
        Schema::any().normalize(&mut object);
        let expected = json!({"spec": {"a": 1, "b": [-2000, 1.5, 1e19], "c": 9_007_199_254_740_993_i64}});
        assert_eq!(object, expected);
    }
}
