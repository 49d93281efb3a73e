//! Variables that an expression may use, with their types.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::data_type::DataType;
use crate::definitions::{Definitions, visible_type};
use crate::program::Program;
use crate::source::{CompileError, Issue, Source};
use crate::types::{ObjectType, Type};

/// Variables of an expression, and the types that it may create.
#[derive(Clone, Debug, Default)]
pub struct Declarations {
    variables: BTreeMap<String, Type>,
    /// Types of JSON data, each with the name of its object type.
    data: Vec<(DataType, String)>,
    has_patch_types: bool,
    pub(crate) is_untrusted: bool,
    definitions: Option<Arc<Definitions>>,
}

impl Declarations {
    /// Creates declarations without variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a variable. Its name may have dots.
    #[must_use]
    pub fn with(mut self, name: &str, variable_type: Type) -> Self {
        self.variables.insert(name.to_owned(), variable_type);
        self
    }

    /// Declares a variable with JSON data. Variables with clones of one type have the same type.
    ///
    /// The sizes in the first type that is declared determine the estimated cost.
    #[must_use]
    pub fn with_data(mut self, name: &str, data_type: &DataType) -> Self {
        let variable_type = self.type_of(name, data_type);
        self.with(name, variable_type)
    }

    /// Declares a variable with JSON data that may be missing.
    #[must_use]
    pub fn with_optional_data(mut self, name: &str, data_type: &DataType) -> Self {
        let variable_type = Type::optional(self.type_of(name, data_type));
        self.with(name, variable_type)
    }

    /// Allows object literals of the types `Object`, `Object.spec` and so on, and `JSONPatch`.
    #[must_use]
    pub fn with_patch_types(mut self) -> Self {
        self.has_patch_types = true;
        self
    }

    /// Lowers the limits of the compiler, for expressions that any user can write.
    #[must_use]
    pub fn untrusted(mut self) -> Self {
        self.is_untrusted = true;
        self
    }

    /// Removes a variable. Expressions that were defined before keep it.
    #[must_use]
    pub fn without(mut self, name: &str) -> Self {
        self.variables.remove(name);
        self
    }

    /// Declares a variable whose fields are [defined](Self::define) by expressions.
    #[must_use]
    pub fn with_definitions(mut self, name: &str, type_name: &str) -> Self {
        self.definitions = Some(Arc::new(Definitions::new(name)));
        self.with(name, Type::Object(ObjectType::new(type_name, BTreeMap::new())))
    }

    /// Defines a field of the variable for definitions. Later expressions can read it.
    ///
    /// # Errors
    /// Those of [`Program::compile`], or if the name is taken. An expression that reads an invalid definition fails when it
    /// is evaluated.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), CompileError> {
        let Some(known) = self.definitions.as_ref().filter(|known| !known.has(name)) else {
            let issue = Issue::new(0, format_args!("the name '{name}' is taken"));
            return Err(Source::new(text).error(vec![issue]));
        };
        let variable = known.variable().to_owned();
        let program = Program::compile(text, self);
        let result = program.as_ref().map(drop).map_err(Clone::clone);
        let field_type = program
            .as_ref()
            .map_or(Type::Dyn, |program| visible_type(program.result_type()));
        if let Some(Type::Object(object)) = self.variables.get_mut(&variable) {
            object.add(name, field_type);
        }
        if let Some(definitions) = &mut self.definitions {
            Arc::make_mut(definitions).add(name, program);
        }
        result
    }

    fn type_of(&mut self, name: &str, data_type: &DataType) -> Type {
        let known = self.data.iter().find(|(known, _)| known.is_same(data_type));
        let type_name = known.map_or_else(|| format!("{name}Type"), |(_, type_name)| type_name.clone());
        if known.is_none() {
            self.data.push((data_type.clone(), type_name.clone()));
        }
        Type::of_data(data_type, &type_name)
    }

    /// Returns the type of a variable.
    pub(crate) fn variable(&self, name: &str) -> Option<&Type> {
        self.variables.get(name)
    }

    /// Returns the type whose sizes determine the estimated cost.
    pub(crate) fn root(&self) -> Option<&DataType> {
        self.data.first().map(|(data_type, _)| data_type)
    }

    /// Returns the definitions that the expression can read.
    pub(crate) fn definitions(&self) -> Option<&Definitions> {
        self.definitions.as_deref()
    }

    /// Returns true if the expression may create patches.
    pub(crate) fn has_patch_types(&self) -> bool {
        self.has_patch_types
    }

    /// Returns the type of an object literal.
    pub(crate) fn literal_type(&self, name: &str) -> Option<ObjectType> {
        if !self.has_patch_types {
            return None;
        }
        if name == "JSONPatch" {
            let fields = [
                ("op", Type::String),
                ("path", Type::String),
                ("from", Type::String),
                ("value", Type::Dyn),
            ];
            let fields = fields.map(|(name, field_type)| (name.to_owned(), field_type));
            return Some(ObjectType::new(name, fields.into()));
        }
        (name == "Object" || name.starts_with("Object.")).then(|| ObjectType::open(name))
    }
}
