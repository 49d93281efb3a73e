//! Checks the expressions of a policy with the types of the objects that it selects, and returns warnings.
//!
//! Without types, an expression may read any field. Here, one that no object has is found before a request fails. Fields of
//! parts that contain themselves are not checked.

use std::collections::{BTreeMap, BTreeSet};

use trireme_apimachinery::{expressions::for_policy, kind_info::api_version, limits::TYPE_CHECKED_KINDS};
use trireme_cel::{DataType, Declarations, Field, ListType, Program, StringFacts, Type};
use trireme_kinds::{by_api_version, by_resource, object::KindOps};
use trireme_proto::{
    api::admissionregistration::v1::{
        ExpressionWarning, Rule, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
    },
    schema::{FieldSchema, JsonForm, MessageSchema, Scalar, Shape, ValueType},
};

/// Returns the warnings about the expressions of a policy.
pub fn warnings_of(policy: &ValidatingAdmissionPolicy) -> Vec<ExpressionWarning> {
    let spec = policy.spec.clone().unwrap_or_default();
    let params = spec
        .param_kind
        .as_ref()
        .and_then(|kind| by_api_version(&kind.api_version, &kind.kind));
    let kinds = kinds_of(&spec).into_iter();
    let checks: Vec<_> = kinds
        .map(|((group, version, kind), ops)| {
            let title = format!("{group}/{version}, Kind={kind}");
            (title, declarations(&spec, ops, params))
        })
        .collect();
    let mut warnings = Vec::new();
    let mut check = |place: String, expression: &str| {
        let found = checks.iter().filter_map(|(title, declarations)| {
            let error = Program::compile(expression, declarations).err()?;
            Some(format!("{title}: {}\n", error.issues()))
        });
        let found: Vec<_> = found.collect();
        if !found.is_empty() {
            warnings.push(ExpressionWarning {
                field_ref: place,
                warning: found.join("\n"),
            });
        }
    };
    for (index, rule) in spec.validations.iter().enumerate() {
        check(format!("spec.validations[{index}].expression"), &rule.expression);
        if !rule.message_expression.is_empty() {
            check(
                format!("spec.validations[{index}].messageExpression"),
                &rule.message_expression,
            );
        }
    }
    warnings
}

type KindKey = (&'static str, &'static str, &'static str);

/// Returns the kinds that the rules name, by group, version and name.
fn kinds_of(spec: &ValidatingAdmissionPolicySpec) -> BTreeMap<KindKey, &'static dyn KindOps> {
    let mut found = BTreeMap::new();
    let rules = spec
        .match_constraints
        .iter()
        .flat_map(|constraints| &constraints.resource_rules);
    let rules = rules.filter_map(|named| named.rule_with_operations.as_ref()?.rule.as_ref());
    for rule in rules {
        let resources = resources_of(rule);
        let named = resources
            .into_iter()
            .filter_map(|(group, version, plural)| by_resource(group, version, plural));
        for ops in named.take(TYPE_CHECKED_KINDS) {
            let info = ops.info();
            found.insert((info.group, info.version, info.kind), ops);
        }
        if found.len() >= TYPE_CHECKED_KINDS {
            break;
        }
    }
    found
}

/// Returns all combinations of group, version and resource. A rule for all groups or versions has none.
fn resources_of(rule: &Rule) -> BTreeSet<(&str, &str, &str)> {
    let has_wildcard = |values: &[String]| values.iter().any(|value| value.contains('*'));
    if has_wildcard(&rule.api_groups) || has_wildcard(&rule.api_versions) {
        return BTreeSet::new();
    }
    let plurals = rule.resources.iter().filter(|resource| !resource.contains(['*', '/']));
    plurals
        .flat_map(|plural| {
            let versions = move |group| rule.api_versions.iter().map(move |version| (group, version, plural));
            rule.api_groups.iter().flat_map(versions)
        })
        .map(|(group, version, plural): (&String, &String, &String)| {
            (group.as_str(), version.as_str(), plural.as_str())
        })
        .collect()
}

fn declarations(
    spec: &ValidatingAdmissionPolicySpec,
    ops: &dyn KindOps,
    params: Option<&'static dyn KindOps>,
) -> Declarations {
    let object = type_of(ops);
    let mut declarations = for_policy(spec.param_kind.is_some())
        .with("object", object.clone())
        .with("oldObject", object);
    if let Some(params) = params {
        declarations = declarations.with("params", type_of(params));
    }
    for variable in &spec.variables {
        // Errors in a definition are reported where the policy is validated.
        let _ = declarations.define(&variable.name, &variable.expression);
    }
    declarations
}

fn type_of(ops: &dyn KindOps) -> Type {
    let Some(schema) = ops.schema() else {
        return Type::Dyn;
    };
    Type::of_data(&Types::default().root(schema), &api_version_and_kind(ops))
}

fn api_version_and_kind(ops: &dyn KindOps) -> String {
    format!("{}.{}", api_version(ops.info()).replace('/', "."), ops.info().kind)
}

/// Types of messages.
#[derive(Default)]
struct Types {
    known: BTreeMap<&'static str, DataType>,
    /// Messages around the present one.
    above: Vec<&'static str>,
}

impl Types {
    /// Returns the type of a kind's message. Such messages say nothing of the version and the kind, but their JSON does.
    fn root(&mut self, message: &'static MessageSchema) -> DataType {
        let named = ["apiVersion", "kind"].map(|name| Field {
            name: name.into(),
            data_type: DataType::text(),
            is_required: false,
            has_default: false,
        });
        DataType::object(self.fields(message).into_iter().chain(named))
    }

    fn message(&mut self, message: &'static MessageSchema) -> DataType {
        match message.form {
            JsonForm::Object => {}
            JsonForm::DateTime => return text(Some("date-time")),
            JsonForm::Duration => return DataType::text(),
            JsonForm::Strings => return DataType::list(DataType::text(), None, ListType::Atomic),
            JsonForm::Quantity
            | JsonForm::IntOrString
            | JsonForm::Any
            | JsonForm::SchemaOrList
            | JsonForm::SchemaOrBool
            | JsonForm::SchemaOrNames => return DataType::any(),
        }
        if let Some(known) = self.known.get(message.full_name) {
            return known.clone();
        }
        if self.above.contains(&message.full_name) {
            return DataType::any();
        }
        let found = DataType::object(self.fields(message));
        self.known.insert(message.full_name, found.clone());
        found
    }

    fn fields(&mut self, message: &'static MessageSchema) -> Vec<Field> {
        self.above.push(message.full_name);
        let fields = message.json_fields().into_iter().map(|field| Field {
            name: field.json_name.into(),
            data_type: self.field(field),
            is_required: field.required,
            has_default: false,
        });
        let fields = fields.collect();
        self.above.pop();
        fields
    }

    fn field(&mut self, field: &'static FieldSchema) -> DataType {
        let value = match field.value {
            ValueType::Message(message) => self.message(message),
            ValueType::Scalar(Scalar::Bool) => DataType::bool(),
            ValueType::Scalar(Scalar::Double) => DataType::number(),
            ValueType::Scalar(Scalar::Int32 | Scalar::Int64) => DataType::integer(),
            ValueType::Scalar(Scalar::String) => DataType::text(),
            ValueType::Scalar(Scalar::Bytes) => text(Some("byte")),
        };
        match field.shape {
            Shape::Single => value,
            Shape::List => DataType::list(value, None, ListType::Atomic),
            Shape::Map => DataType::map(value, None),
        }
    }
}

fn text(format: Option<&str>) -> DataType {
    DataType::string(StringFacts {
        format,
        ..StringFacts::default()
    })
}
