//! Static description of a kind: group, version, resource names, scope and table columns.

/// Constant facts of a kind.
#[derive(Debug)]
pub struct KindInfo {
    /// API group; empty for core.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// Kind, such as `Pod`.
    pub kind: &'static str,
    /// Plural resource name, such as `pods`.
    pub plural: &'static str,
    /// Singular name, such as `pod`.
    pub singular: &'static str,
    /// Short names, such as `po`.
    pub short_names: &'static [&'static str],
    /// Categories, such as `all`.
    pub categories: &'static [&'static str],
    /// True if objects belong to namespaces.
    pub namespaced: bool,
    /// Subresources served: `status`, `scale`, `binding`, `log`, `approval`.
    pub subresources: &'static [&'static str],
    /// Table columns, one for each cell of `Kind::cells`. A column for the name is added before them, unless one of
    /// them is called `Name`.
    pub columns: &'static [ColumnDefinition],
    /// Field selector paths served beside `metadata.name` and `metadata.namespace`.
    pub selectable_fields: &'static [&'static str],
    /// Rule for names of objects.
    pub name_rule: NameRule,
}

impl KindInfo {
    /// True if a CustomResourceDefinition defines the kind.
    pub fn is_custom(&self) -> bool {
        self.name_rule == NameRule::CustomObject
    }
}

/// One table column.
#[derive(Debug)]
pub struct ColumnDefinition {
    /// Header.
    pub name: &'static str,
    /// 0 is always shown. Higher numbers are shown only with `-o wide`.
    pub priority: i32,
    /// Explanation for users.
    pub description: &'static str,
    /// JSON type of its cells.
    pub cell_type: CellType,
}

impl ColumnDefinition {
    /// Sets the type of the column's cells.
    #[must_use]
    pub const fn of(mut self, cell_type: CellType) -> Self {
        self.cell_type = cell_type;
        self
    }
}

/// JSON type of a column's cells. Source: `pkg/printers/internalversion/printers.go` of Kubernetes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CellType {
    /// Text.
    Text,
    /// A number, in a column of type `integer`.
    Integer,
    /// A number, in a column of type `string`, as in Kubernetes.
    IntegerInText,
    /// True or false.
    Boolean,
    /// A type that a CustomResourceDefinition declares. A cell with `<none>` is empty.
    Declared {
        /// Type, such as `integer` or `date`.
        type_name: &'static str,
        /// Format, such as `int64`.
        format: &'static str,
    },
}

/// Rule for names of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// RFC 1123 subdomain, at most 253 bytes.
    DnsSubdomain,
    /// RFC 1123 label, at most 63 bytes.
    DnsLabel,
    /// A path segment: neither `.` nor `..`, without `/` or `%`.
    PathSegment,
    /// An IP address in canonical form.
    IpAddress,
    /// RFC 1123 subdomain, for objects of custom kinds. Their finalizers need no domain.
    CustomObject,
}

/// Returns `group/version` of a kind, or the version alone for the core group.
pub fn api_version(info: &KindInfo) -> String {
    if info.group.is_empty() {
        info.version.to_owned()
    } else {
        format!("{}/{}", info.group, info.version)
    }
}
