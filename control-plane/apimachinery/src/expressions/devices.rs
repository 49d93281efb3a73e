//! Expressions about devices, by which claims and classes select them.

use std::{collections::BTreeMap, sync::LazyLock};

use trireme_cel::{
    Bindings, Budget, Declarations, EvaluationError, Library, LibraryType, ObjectType, Program, Type, Value,
};
use trireme_proto::api::resource::v1::{Device, DeviceAttribute};

use crate::limits::{DEVICE_ERROR_CHARACTERS, DEVICE_EXPRESSION_BYTES};

/// Variable with the device.
const DEVICE: &str = "device";

static DECLARATIONS: LazyLock<Declarations> = LazyLock::new(|| {
    let by_domain = |values: Type| Type::map(Type::String, Type::map(Type::String, values));
    let fields = [
        ("driver", Type::String),
        ("attributes", by_domain(Type::Dyn)),
        ("capacity", by_domain(Type::Library(LibraryType::Quantity))),
        ("allowMultipleAllocations", Type::Bool),
    ];
    let fields = fields.map(|(name, field_type)| (name.to_owned(), field_type));
    let device = ObjectType::new("kubernetes.DRADevice", fields.into());
    Declarations::new().untrusted().with(DEVICE, Type::Object(device))
});

/// A compiled expression about a device.
#[derive(Debug, Clone)]
pub struct DeviceSelector(Program);

/// A device as expressions see it.
#[derive(Debug, Clone)]
pub struct DeviceValue(Value<'static>);

impl DeviceSelector {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Returns a message for users.
    pub fn compile(text: &str) -> Result<Self, String> {
        if text.len() > DEVICE_EXPRESSION_BYTES {
            return Err(format!("must have at most {DEVICE_EXPRESSION_BYTES} bytes"));
        }
        let program = Program::compile(text, &DECLARATIONS).map_err(|error| error.to_string())?;
        match program.result_type() {
            Type::Bool | Type::Dyn => Ok(Self(program)),
            other => Err(format!(
                "must evaluate to bool or the unknown type, not {}",
                other.full_name()
            )),
        }
    }

    /// Returns true if the expression selects the device.
    ///
    /// # Errors
    /// Returns a message for users if the expression has no value for this device.
    pub fn selects(&self, device: &DeviceValue, budget: &mut Budget) -> Result<bool, String> {
        let mut bindings = Bindings::new();
        bindings.bind(DEVICE, device.0.clone());
        let value = self.0.evaluate(&bindings, budget);
        let value = value.map_err(|error| match error {
            EvaluationError::CallLimit | EvaluationError::BudgetSpent => {
                "the selectors are too costly to evaluate; use fewer loops".to_owned()
            }
            EvaluationError::Failed(message) => message.chars().take(DEVICE_ERROR_CHARACTERS).collect(),
        })?;
        value
            .as_bool()
            .ok_or_else(|| "the expression did not evaluate to a boolean".to_owned())
    }
}

impl DeviceValue {
    /// Shows a device of a driver.
    pub fn new(driver: &str, device: &Device) -> Self {
        let attributes = device.attributes.iter().filter_map(|(name, attribute)| {
            let value = attribute_value(attribute)?;
            Some((name.as_str(), value))
        });
        let capacity = device.capacity.iter().map(|(name, capacity)| {
            let amount = capacity.value.as_ref().and_then(|value| value.amount().ok());
            (
                name.as_str(),
                Value::Library(Library::Quantity(amount.unwrap_or_default())),
            )
        });
        let is_shared = device.allow_multiple_allocations.unwrap_or(false);
        let fields = [
            ("driver", Value::text(driver)),
            ("attributes", by_domain(driver, attributes)),
            ("capacity", by_domain(driver, capacity)),
            ("allowMultipleAllocations", Value::Bool(is_shared)),
        ];
        Self(Value::map(fields.map(|(name, value)| (name.to_owned(), value)), None))
    }
}

/// Returns domain and name of an attribute or capacity. Without a domain, it belongs to the driver.
pub fn qualified<'a>(driver: &'a str, name: &'a str) -> (&'a str, &'a str) {
    name.split_once('/').unwrap_or((driver, name))
}

/// Groups values by the domains of their names. An unknown domain has no values.
fn by_domain<'a>(driver: &'a str, values: impl Iterator<Item = (&'a str, Value<'static>)>) -> Value<'static> {
    let mut domains: BTreeMap<&str, Vec<(String, Value<'static>)>> = BTreeMap::new();
    for (name, value) in values {
        let (domain, name) = qualified(driver, name);
        domains.entry(domain).or_default().push((name.to_owned(), value));
    }
    let domains = domains
        .into_iter()
        .map(|(domain, values)| (domain.to_owned(), Value::map(values, None)));
    Value::map(domains, Some(Value::map([], None)))
}

fn attribute_value(attribute: &DeviceAttribute) -> Option<Value<'static>> {
    let texts = |list: &[String]| Value::list(list.iter().map(Value::text).collect());
    if let Some(number) = attribute.int {
        return Some(Value::Int(number));
    }
    if let Some(truth) = attribute.bool {
        return Some(Value::Bool(truth));
    }
    if let Some(text) = &attribute.string {
        return Some(Value::text(text.as_str()));
    }
    if let Some(version) = &attribute.version {
        return Value::semver(version);
    }
    if !attribute.ints.is_empty() {
        return Some(Value::list(
            attribute.ints.iter().map(|number| Value::Int(*number)).collect(),
        ));
    }
    if !attribute.bools.is_empty() {
        return Some(Value::list(
            attribute.bools.iter().map(|truth| Value::Bool(*truth)).collect(),
        ));
    }
    if !attribute.strings.is_empty() {
        return Some(texts(&attribute.strings));
    }
    let versions: Option<Vec<Value<'static>>> = attribute.versions.iter().map(|text| Value::semver(text)).collect();
    versions.map(Value::list)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::json::decode_value;

    use super::*;

    #[test]
    fn devices_are_selected_by_driver_attributes_and_capacity() {
        let device = json!({
            "name": "gpu-0",
            "attributes": {
                "model": {"string": "a100"},
                "index": {"int": 3},
                "driverVersion": {"version": "1.2.3"},
                "other.example.com/healthy": {"bool": true},
            },
            "capacity": {"memory": {"value": "40Gi"}},
        });
        let device = decode_value::<Device>(&device).unwrap().value;
        let device = DeviceValue::new("gpu.example.com", &device);
        for (expression, expected) in [
            ("device.driver == 'gpu.example.com'", Some(true)),
            ("device.attributes['gpu.example.com'].model == 'a100'", Some(true)),
            ("device.attributes['gpu.example.com'].index > 5", Some(false)),
            ("device.attributes['other.example.com'].healthy", Some(true)),
            (
                "device.attributes['gpu.example.com'].driverVersion.isGreaterThan(semver('1.2.0'))",
                Some(true),
            ),
            (
                "device.capacity['gpu.example.com'].memory.compareTo(quantity('50Gi')) >= 0",
                Some(false),
            ),
            ("has(device.attributes['unknown.example.com'].size)", Some(false)),
            ("lists.range(10).all(a, a >= 0)", Some(true)),
            (
                "device.attributes['gpu.example.com'].model.lowerAscii().matches('^.*a100.*$')",
                Some(true),
            ),
            (
                "cel.bind(gpu, device.attributes['gpu.example.com'], gpu.model in ['a100', 'h100'] && gpu.index < 4)",
                Some(true),
            ),
            ("device.driver.matches(device.driver)", Some(true)),
            // This is too costly.
            ("lists.range(100).all(a, lists.range(100).all(b, a + b >= 0))", None),
            // There is no such attribute.
            ("device.attributes['gpu.example.com'].size == 1", None),
        ] {
            let selector = DeviceSelector::compile(expression).unwrap();
            assert_eq!(
                selector.selects(&device, &mut Budget::for_device()).ok(),
                expected,
                "{expression}"
            );
        }
    }

    #[test]
    fn an_expression_must_be_cheap_to_compile() {
        let large_types = format!("[0]{} == []", ".map(a, {a: a})".repeat(16));
        assert!(
            DeviceSelector::compile(&large_types)
                .unwrap_err()
                .contains("too complex")
        );
        let pattern = "device.driver.matches('^[a-z.]{1,200}$')";
        assert!(DeviceSelector::compile(pattern).is_ok());
        assert!(DeviceSelector::compile(&[pattern; 230].join("||")).is_err());
    }

    #[test]
    fn an_expression_must_be_a_condition() {
        assert!(DeviceSelector::compile("device.driver").is_err());
        assert!(DeviceSelector::compile("device.nothing == 1").is_err());
        assert!(DeviceSelector::compile(&format!("true || {}", "true || ".repeat(2_000))).is_err());
    }
}
