//! Messages of `OpenAPIv2.proto`, without the fields that our document never has.

/// The document.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Document {
    /// `2.0`.
    #[prost(string, tag = "1")]
    pub swagger: String,
    /// Title and version.
    #[prost(message, optional, tag = "2")]
    pub info: Option<Info>,
    /// Operations by path.
    #[prost(message, optional, tag = "8")]
    pub paths: Option<Paths>,
    /// Schemas by name.
    #[prost(message, optional, tag = "9")]
    pub definitions: Option<Properties>,
    /// Parameters by name.
    #[prost(message, optional, tag = "10")]
    pub parameters: Option<ParameterDefinitions>,
}

/// Title and version of the API.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Info {
    /// Name of the API.
    #[prost(string, tag = "1")]
    pub title: String,
    /// Version of the API.
    #[prost(string, tag = "2")]
    pub version: String,
}

/// Any JSON.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Any {
    /// The value as YAML, which includes JSON.
    #[prost(string, tag = "2")]
    pub yaml: String,
}

/// JSON with a name.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct NamedAny {
    /// Name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The JSON.
    #[prost(message, optional, tag = "2")]
    pub value: Option<Any>,
}

/// Operations by path.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Paths {
    /// The paths.
    #[prost(message, repeated, tag = "2")]
    pub path: Vec<NamedPathItem>,
}

/// A path and its operations.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NamedPathItem {
    /// The path.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Operations.
    #[prost(message, optional, tag = "2")]
    pub value: Option<PathItem>,
}

/// The operations of a path.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PathItem {
    /// `GET`.
    #[prost(message, optional, tag = "2")]
    pub get: Option<Operation>,
    /// `PUT`.
    #[prost(message, optional, tag = "3")]
    pub put: Option<Operation>,
    /// `POST`.
    #[prost(message, optional, tag = "4")]
    pub post: Option<Operation>,
    /// `DELETE`.
    #[prost(message, optional, tag = "5")]
    pub delete: Option<Operation>,
    /// `PATCH`.
    #[prost(message, optional, tag = "8")]
    pub patch: Option<Operation>,
    /// Parameters of all operations.
    #[prost(message, repeated, tag = "9")]
    pub parameters: Vec<ParametersItem>,
}

/// An operation.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Operation {
    /// Tags, such as `core_v1`.
    #[prost(string, repeated, tag = "1")]
    pub tags: Vec<String>,
    /// Description for users.
    #[prost(string, tag = "3")]
    pub description: String,
    /// Unique name.
    #[prost(string, tag = "5")]
    pub operation_id: String,
    /// Media types of responses.
    #[prost(string, repeated, tag = "6")]
    pub produces: Vec<String>,
    /// Media types of requests.
    #[prost(string, repeated, tag = "7")]
    pub consumes: Vec<String>,
    /// Parameters.
    #[prost(message, repeated, tag = "8")]
    pub parameters: Vec<ParametersItem>,
    /// Responses.
    #[prost(message, optional, tag = "9")]
    pub responses: Option<Responses>,
    /// Protocols.
    #[prost(string, repeated, tag = "10")]
    pub schemes: Vec<String>,
    /// Extensions, with the prefix `x-`.
    #[prost(message, repeated, tag = "13")]
    pub vendor_extension: Vec<NamedAny>,
}

/// A parameter or a reference to one.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ParametersItem {
    /// The parameter or reference.
    #[prost(oneof = "parameters_item::Oneof", tags = "1, 2")]
    pub oneof: Option<parameters_item::Oneof>,
}

/// See [`ParametersItem`].
pub mod parameters_item {
    /// A parameter or a reference to one.
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Oneof {
        /// The parameter.
        #[prost(message, tag = "1")]
        Parameter(Box<super::Parameter>),
        /// The reference.
        #[prost(message, tag = "2")]
        JsonReference(super::JsonReference),
    }
}

/// A reference to another part of the document.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JsonReference {
    /// Path in the document.
    #[prost(string, tag = "1")]
    pub reference: String,
}

/// A parameter.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Parameter {
    /// The parameter in the body or elsewhere.
    #[prost(oneof = "parameter::Oneof", tags = "1, 2")]
    pub oneof: Option<parameter::Oneof>,
}

/// See [`Parameter`].
pub mod parameter {
    /// A parameter in the body or elsewhere.
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Oneof {
        /// The body.
        #[prost(message, tag = "1")]
        Body(super::BodyParameter),
        /// Elsewhere.
        #[prost(message, tag = "2")]
        NonBody(super::NonBodyParameter),
    }
}

/// The body of a request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BodyParameter {
    /// Name.
    #[prost(string, tag = "2")]
    pub name: String,
    /// `body`.
    #[prost(string, tag = "3")]
    pub location: String,
    /// True if the body is required.
    #[prost(bool, tag = "4")]
    pub required: bool,
    /// Schema of the body.
    #[prost(message, optional, tag = "5")]
    pub schema: Option<Schema>,
}

/// A parameter that is not the body.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NonBodyParameter {
    /// The parameter in the query or path.
    #[prost(oneof = "non_body_parameter::Oneof", tags = "3, 4")]
    pub oneof: Option<non_body_parameter::Oneof>,
}

/// See [`NonBodyParameter`].
pub mod non_body_parameter {
    /// A parameter of the query or path.
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Oneof {
        /// In the query.
        #[prost(message, tag = "3")]
        Query(super::QueryParameter),
        /// In the path.
        #[prost(message, tag = "4")]
        Path(super::PathParameter),
    }
}

/// A parameter of the query.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QueryParameter {
    /// True if the parameter is required.
    #[prost(bool, tag = "1")]
    pub required: bool,
    /// `query`.
    #[prost(string, tag = "2")]
    pub location: String,
    /// Description for users.
    #[prost(string, tag = "3")]
    pub description: String,
    /// Name.
    #[prost(string, tag = "4")]
    pub name: String,
    /// Type.
    #[prost(string, tag = "6")]
    pub r#type: String,
    /// True if values must be unique.
    #[prost(bool, tag = "20")]
    pub unique_items: bool,
}

/// A parameter of the path.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PathParameter {
    /// Always true.
    #[prost(bool, tag = "1")]
    pub required: bool,
    /// `path`.
    #[prost(string, tag = "2")]
    pub location: String,
    /// Description for users.
    #[prost(string, tag = "3")]
    pub description: String,
    /// Name.
    #[prost(string, tag = "4")]
    pub name: String,
    /// Type.
    #[prost(string, tag = "5")]
    pub r#type: String,
    /// True if values must be unique.
    #[prost(bool, tag = "19")]
    pub unique_items: bool,
}

/// Parameters by name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ParameterDefinitions {
    /// The parameters.
    #[prost(message, repeated, tag = "1")]
    pub additional_properties: Vec<NamedParameter>,
}

/// A parameter with a name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NamedParameter {
    /// The name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The parameter.
    #[prost(message, optional, tag = "2")]
    pub value: Option<Parameter>,
}

/// Responses by status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Responses {
    /// The responses.
    #[prost(message, repeated, tag = "1")]
    pub response_code: Vec<NamedResponseValue>,
}

/// A response with its status.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NamedResponseValue {
    /// The status, or `default`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The response.
    #[prost(message, optional, tag = "2")]
    pub value: Option<ResponseValue>,
}

/// A response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ResponseValue {
    /// The response; never a reference.
    #[prost(oneof = "response_value::Oneof", tags = "1")]
    pub oneof: Option<response_value::Oneof>,
}

/// See [`ResponseValue`].
pub mod response_value {
    /// A response.
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Oneof {
        /// The response.
        #[prost(message, tag = "1")]
        Response(super::Response),
    }
}

/// A response.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    /// Description for users.
    #[prost(string, tag = "1")]
    pub description: String,
    /// Schema of its body.
    #[prost(message, optional, tag = "2")]
    pub schema: Option<SchemaItem>,
}

/// The schema of a body.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SchemaItem {
    /// The schema; never that of a file.
    #[prost(oneof = "schema_item::Oneof", tags = "1")]
    pub oneof: Option<schema_item::Oneof>,
}

/// See [`SchemaItem`].
pub mod schema_item {
    /// The schema of a body.
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Oneof {
        /// The schema.
        #[prost(message, tag = "1")]
        Schema(super::Schema),
    }
}

/// Schema of a value.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Schema {
    /// Reference to the schema, if it is defined elsewhere.
    #[prost(string, tag = "1")]
    pub reference: String,
    /// Format of the type, such as `int64`.
    #[prost(string, tag = "2")]
    pub format: String,
    /// Description for users.
    #[prost(string, tag = "4")]
    pub description: String,
    /// Default value.
    #[prost(message, optional, tag = "5")]
    pub default: Option<Any>,
    /// Names of required properties.
    #[prost(string, repeated, tag = "19")]
    pub required: Vec<String>,
    /// Schema of properties with other names.
    #[prost(message, optional, boxed, tag = "21")]
    pub additional_properties: Option<Box<AdditionalProperties>>,
    /// Type.
    #[prost(message, optional, tag = "22")]
    pub r#type: Option<TypeItem>,
    /// Schema of its items.
    #[prost(message, optional, tag = "23")]
    pub items: Option<ItemsItem>,
    /// Properties.
    #[prost(message, optional, tag = "25")]
    pub properties: Option<Properties>,
    /// Extensions, with the prefix `x-`.
    #[prost(message, repeated, tag = "31")]
    pub vendor_extension: Vec<NamedAny>,
}

/// Schema of properties with any name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AdditionalProperties {
    /// Always a schema.
    #[prost(oneof = "additional_properties::Oneof", tags = "1")]
    pub oneof: Option<additional_properties::Oneof>,
}

/// See [`AdditionalProperties`].
pub mod additional_properties {
    /// Schema of properties with any name.
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub enum Oneof {
        /// The schema.
        #[prost(message, tag = "1")]
        Schema(Box<super::Schema>),
    }
}

/// The types of a value.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TypeItem {
    /// Always one.
    #[prost(string, repeated, tag = "1")]
    pub value: Vec<String>,
}

/// Schema of items.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ItemsItem {
    /// Always one.
    #[prost(message, repeated, tag = "1")]
    pub schema: Vec<Schema>,
}

/// Schemas by name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Properties {
    /// The schemas.
    #[prost(message, repeated, tag = "1")]
    pub additional_properties: Vec<NamedSchema>,
}

/// A schema with a name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NamedSchema {
    /// The name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The schema.
    #[prost(message, optional, tag = "2")]
    pub value: Option<Schema>,
}
