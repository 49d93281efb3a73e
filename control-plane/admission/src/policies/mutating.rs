//! `MutatingAdmissionPolicy`: changes the object of a request.

use serde_json::Value;
use trireme_apimachinery::{
    expressions::{Expression, PatchForm, Reviewed},
    fields::FieldTypes,
    patch::{Patch, PatchError, PatchType},
};
use trireme_cel::{Budget, Map as CelMap, Value as CelValue};
use trireme_kinds::{kind::metadata_of, webhook::IF_NEEDED};
use trireme_proto::api::admissionregistration::v1::MutatingAdmissionPolicy;

use super::Frame;
use crate::apply;

/// Type of the whole object in configurations.
const OBJECT: &str = "Object";

/// A compiled policy.
#[derive(Debug)]
pub struct MutatingPolicy {
    /// Criteria and variables.
    pub frame: Frame,
    /// Changes, in their order.
    pub mutations: Vec<Mutation>,
    /// True if the policy gets the object again after others changed it.
    pub is_reinvoked: bool,
}

/// One change of an object.
#[derive(Debug)]
pub struct Mutation {
    expression: Expression,
    form: PatchForm,
}

impl MutatingPolicy {
    /// Compiles a policy.
    pub(super) fn new(policy: &MutatingAdmissionPolicy) -> Self {
        let spec = policy.spec.clone().unwrap_or_default();
        let frame = Frame::new(
            &metadata_of(policy).name,
            spec.match_constraints.as_ref(),
            spec.param_kind.as_ref(),
            spec.failure_policy.as_deref(),
            &spec.match_conditions,
            &spec.variables,
        );
        let declarations = frame.declarations.clone().with_patch_types();
        let mutation = |text: &str, form: PatchForm| Mutation {
            expression: Expression::new(text, &declarations, &[form.result_type()]),
            form,
        };
        let mutations =
            spec.mutations
                .iter()
                .filter_map(|found| match (&found.json_patch, &found.apply_configuration) {
                    (Some(patch), _) => Some(mutation(&patch.expression, PatchForm::Operations)),
                    (None, Some(config)) => Some(mutation(&config.expression, PatchForm::Object)),
                    (None, None) => None,
                });
        Self {
            mutations: mutations.collect(),
            is_reinvoked: spec.reinvocation_policy == IF_NEEDED,
            frame,
        }
    }

    /// Returns the object after one change. `types` are those of the object's fields.
    ///
    /// # Errors
    /// The reason why the change is not possible.
    pub fn change(
        &self,
        mutation: &Mutation,
        reviewed: Reviewed<'_>,
        params: &Value,
        types: FieldTypes,
    ) -> Result<Value, String> {
        let mut bindings = reviewed.all_bindings(params);
        bindings.bind_definitions(&self.frame.declarations);
        let mut budget = Budget::for_object();
        let value = mutation.expression.evaluate(&bindings, &mut budget);
        let value = value.map_err(|error| error.to_string())?;
        if mutation.form == PatchForm::Operations {
            return patched(reviewed.object, &value);
        }
        check_names(&value, OBJECT).map_err(|error| format!("type mismatch: {error}"))?;
        match value.to_json()? {
            Value::Object(config) => apply::merge_config(types, reviewed.object, &config)
                .map_err(|error| format!("error applying patch: {error}")),
            _ => Err("unsupported return type from ApplyConfiguration expression".to_owned()),
        }
    }
}

/// Applies a JSON patch. One with a failed `test` has no effect.
fn patched(object: &Value, operations: &CelValue<'_>) -> Result<Value, String> {
    let CelValue::List(list) = operations else {
        return Err("type mismatch: JSONPatchType.expression should evaluate to array".to_owned());
    };
    let mut patch = Vec::new();
    for operation in list.iter() {
        let operation = operation.map_err(|error| error.to_string())?;
        if let CelValue::Map(fields) = &operation
            && let Some(Ok(value)) = fields.field("value")
            && let Some(name) = struct_name(&value)
        {
            check_names(&value, name).map_err(|error| format!("type mismatch: {error}"))?;
        }
        patch.push(operation.to_json().map_err(|error| {
            format!("JSONPath valueExpression evaluated to a type that could not marshal to JSON: {error}")
        })?);
    }
    let text = Value::Array(patch).to_string();
    match Patch::read(PatchType::Json, text.as_bytes()).and_then(|patch| patch.apply(None, object)) {
        Err(PatchError::TestFailed(_)) => Ok(object.clone()),
        Err(error) => Err(format!("JSON Patch: {error}")),
        Ok(patched) => Ok(patched),
    }
}

fn struct_name<'v>(value: &'v CelValue<'_>) -> Option<&'v str> {
    match value {
        CelValue::Map(CelMap::Struct { name, .. }) => Some(name),
        _ => None,
    }
}

/// Checks that the object literals in a value have the names of their places, such as `Object.spec.template`. Lists and maps
/// between them do not count.
fn check_names(value: &CelValue<'_>, place: &str) -> Result<(), String> {
    match value {
        CelValue::Map(CelMap::Struct { name, fields }) => {
            if **name != *place {
                return Err(format!(
                    "unexpected type name {name:?}, expected {place:?}, which matches field name path from root Object type"
                ));
            }
            let mut fields = fields.iter();
            fields.try_for_each(|(field, value)| check_names(value, &format!("{place}.{field}")))
        }
        CelValue::List(items) => items.iter().flatten().try_for_each(|item| check_names(&item, place)),
        CelValue::Map(map @ CelMap::Owned(_)) => {
            let mut values = map.entries().filter_map(|(_, value)| value.ok());
            values.try_for_each(|value| check_names(&value, place))
        }
        _ => Ok(()),
    }
}
