//! Resolves a container's environment variables, and expands `$(NAME)` in its command line.
//!
//! An unresolved reference is a [`ConfigProblem`]. The container waits until the object exists.

use super::env_file::EnvFiles;
use super::{NodeFacts, References};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use trireme_node_base::convert::quantity_value;
use trireme_node_base::limits;
use trireme_proto::api::core::v1::{
    Container, EnvFromSource, EnvVar, EnvVarSource, FileKeySelector, Pod, ResourceFieldSelector, ResourceRequirements,
};

/// Reason why a container cannot be configured, for its status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigProblem(pub String);

/// Bytes that references may still yield. A small pod can name a large value thousands of times, and would use up the agent's memory.
#[derive(Debug)]
pub struct Budget {
    what: &'static str,
    max_bytes: usize,
    spent_bytes: usize,
}

impl Budget {
    /// `what` is the subject of the error, in the plural.
    pub fn new(what: &'static str, max_bytes: usize) -> Self {
        Self {
            what,
            max_bytes,
            spent_bytes: 0,
        }
    }

    /// Returns the budget for variables and command lines. The containers of one decision share it, so that it is short.
    pub fn of_words() -> Self {
        Self::new("the variables and commands", limits::EXPANDED_WORDS_MAX_BYTES)
    }

    /// Counts bytes, and fails once they are too many.
    pub fn spend(&mut self, bytes: usize) -> Result<(), ConfigProblem> {
        self.spent_bytes = self.spent_bytes.saturating_add(bytes);
        if self.spent_bytes > self.max_bytes {
            let (what, mebibytes) = (self.what, self.max_bytes >> 20);
            return Err(ConfigProblem(format!(
                "{what} are larger than {mebibytes} MiB together"
            )));
        }
        Ok(())
    }
}

/// Memory that a variable takes beside its name and value, in bytes.
pub const VARIABLE_BYTES: usize = size_of::<(String, String)>();

/// Variables that are known only when the container starts.
#[derive(Debug, Default)]
pub struct StartVariables {
    /// Those that tell where services are. The container's own variables take precedence.
    pub services: Vec<(String, String)>,
    /// Files with variables.
    pub files: EnvFiles,
}

/// Values that references can use.
pub struct Context<'a> {
    /// The Pod object.
    pub pod: &'a Pod,
    /// Objects that the pod references, such as Secrets.
    pub references: &'a References,
    /// Properties of the pod's node.
    pub node: &'a NodeFacts,
    /// Addresses of the pod, or of the host if the pod uses its network.
    pub pod_addresses: &'a [IpAddr],
    /// `None` before the container starts; then these variables are left out.
    pub at_start: Option<&'a StartVariables>,
}

impl Context<'_> {
    /// Returns the pod's namespace.
    pub fn namespace(&self) -> &str {
        self.pod.metadata.as_ref().map_or("", |meta| meta.namespace.as_str())
    }
}

/// Returns the container's environment in the object's order, with those of services and `envFrom` first.
pub(crate) fn resolve(
    context: &Context<'_>,
    container: &Container,
    budget: &mut Budget,
) -> Result<Vec<(String, String)>, ConfigProblem> {
    let services = context.at_start.map(|variables| variables.services.as_slice());
    let services = services.unwrap_or_default();
    let sizes = services
        .iter()
        .map(|(name, value)| VARIABLE_BYTES + name.len() + value.len());
    // It also fails if other containers have used the budget up.
    budget.spend(sizes.sum())?;
    let mut variables = services.to_vec();
    let mut known: BTreeMap<String, String> = variables.iter().cloned().collect();
    for source in &container.env_from {
        for (key, value) in from_source(context, source)? {
            let name = format!("{}{key}", source.prefix);
            budget.spend(VARIABLE_BYTES + name.len() + value.len())?;
            // Skip keys that are not valid variable names, as Kubernetes does.
            if name.is_empty() || name.contains(['=', '\0']) {
                continue;
            }
            known.insert(name.clone(), value.clone());
            variables.push((name, value));
        }
    }
    for variable in &container.env {
        let Some(value) = value_of(context, container, variable, &known)? else {
            continue;
        };
        budget.spend(VARIABLE_BYTES + variable.name.len() + value.len())?;
        known.insert(variable.name.clone(), value.clone());
        variables.push((variable.name.clone(), value));
    }
    // The last variable of a name counts. Remove the others: some runtimes pass on all, and then many programs use the
    // first.
    let mut seen = BTreeSet::new();
    variables.reverse();
    variables.retain(|(name, _)| seen.insert(name.clone()));
    variables.reverse();
    check_values(&variables)?;
    Ok(variables)
}

/// Refuses values that no program can get. A runtime refuses them, too, but can quote a Secret in the pod's status and events.
fn check_values(variables: &[(String, String)]) -> Result<(), ConfigProblem> {
    match variables.iter().find(|(_, value)| value.contains('\0')) {
        Some((name, _)) => Err(ConfigProblem(format!("variable {name:?} contains a null byte"))),
        None => Ok(()),
    }
}

/// Expands `$(NAME)` in a word of the command line. Unknown names stay unchanged, and `$$(NAME)` becomes `$(NAME)`.
fn expand(text: &str, known: &BTreeMap<String, String>) -> Result<String, ConfigProblem> {
    expand_with(text, |name| Ok(known.get(name).map(String::as_str)))
}

/// Expands all words of a command line.
pub fn expand_all(
    words: &[String],
    known: &BTreeMap<String, String>,
    budget: &mut Budget,
) -> Result<Vec<String>, ConfigProblem> {
    let mut expanded = Vec::with_capacity(words.len());
    for word in words {
        let word = expand(word, known)?;
        budget.spend(word.len())?;
        expanded.push(word);
    }
    Ok(expanded)
}

/// Expands a path, as [`expand`] does. Without a value for every name, it would be the path of something else.
pub(crate) fn expand_path(text: &str, known: &BTreeMap<String, String>) -> Result<String, ConfigProblem> {
    let path = expand_with(text, |name| {
        let value = known.get(name).filter(|value| !value.is_empty());
        let missing = || ConfigProblem(format!("{text:?} needs a value for the variable {name:?}"));
        value.map(|value| Some(value.as_str())).ok_or_else(missing)
    })?;
    if path.len() > limits::EXPANDED_PATH_MAX_BYTES {
        return Err(ConfigProblem(format!(
            "{text:?} is too long for a path after its references are expanded"
        )));
    }
    Ok(path)
}

fn expand_with<'a>(
    text: &str,
    value_of: impl Fn(&str) -> Result<Option<&'a str>, ConfigProblem>,
) -> Result<String, ConfigProblem> {
    let mut result = String::with_capacity(text.len());
    let mut rest = text;
    // No reference ends in these last bytes. Each `$(` among them would search them again.
    let unclosed_bytes = text.len() - text.rfind(')').map_or(0, |at| at + 1);
    while let Some(at) = rest.find('$') {
        result.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(after_escape) = after.strip_prefix('$') {
            result.push('$');
            rest = after_escape;
            continue;
        }
        let inner = after.strip_prefix('(').filter(|inner| inner.len() > unclosed_bytes);
        match inner.and_then(|inner| inner.split_once(')')) {
            Some((name, after_reference)) => {
                match value_of(name)? {
                    Some(value) => result.push_str(value),
                    None => result.push_str(&rest[at..at + name.len() + 3]),
                }
                rest = after_reference;
            }
            None => {
                result.push('$');
                rest = after;
            }
        }
        if result.len() > limits::EXPANDED_VALUE_MAX_BYTES {
            return Err(ConfigProblem(
                "a value is too long after its references are expanded".to_owned(),
            ));
        }
    }
    result.push_str(rest);
    Ok(result)
}

/// Returns the keys and values of a source, without its prefix.
fn from_source(context: &Context<'_>, source: &EnvFromSource) -> Result<Vec<(String, String)>, ConfigProblem> {
    let mut pairs: Vec<(String, String)> = Vec::new();
    if let Some(reference) = &source.config_map_ref {
        let name = reference
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        match context.references.config_map(context.namespace(), name)? {
            Some(map) => pairs.extend(map.data.iter().map(|(key, value)| (key.clone(), value.clone()))),
            None if reference.optional.unwrap_or(false) => {}
            None => return Err(missing("configmap", name)),
        }
    }
    if let Some(reference) = &source.secret_ref {
        let name = reference
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        match context.references.secret(context.namespace(), name)? {
            Some(secret) => {
                let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
                pairs.extend(secret.data.iter().map(|(key, value)| (key.clone(), text(value))));
            }
            None if reference.optional.unwrap_or(false) => {}
            None => return Err(missing("secret", name)),
        }
    }
    pairs.sort();
    Ok(pairs)
}

fn missing(kind: &str, name: &str) -> ConfigProblem {
    ConfigProblem(format!("{kind} {name:?} not found"))
}

fn value_of(
    context: &Context<'_>,
    container: &Container,
    variable: &EnvVar,
    known: &BTreeMap<String, String>,
) -> Result<Option<String>, ConfigProblem> {
    match &variable.value_from {
        Some(source) => from_reference(context, container, source),
        None => expand(&variable.value, known).map(Some),
    }
}

fn from_reference(
    context: &Context<'_>,
    container: &Container,
    source: &EnvVarSource,
) -> Result<Option<String>, ConfigProblem> {
    if let Some(field) = &source.field_ref {
        return field_value(context, &field.field_path).map(Some);
    }
    if let Some(resource) = &source.resource_field_ref {
        return resource_value(context, Some(container), resource).map(Some);
    }
    if let Some(key) = &source.config_map_key_ref {
        let name = key
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        let map = context.references.config_map(context.namespace(), name)?;
        return match map.map(|map| map.data.get(&key.key)) {
            Some(Some(value)) => Ok(Some(value.clone())),
            _ if key.optional.unwrap_or(false) => Ok(None),
            Some(None) => Err(ConfigProblem(format!("configmap {name:?} has no key {:?}", key.key))),
            None => Err(missing("configmap", name)),
        };
    }
    if let Some(key) = &source.secret_key_ref {
        let name = key
            .local_object_reference
            .as_ref()
            .map_or("", |name| name.name.as_str());
        let secret = context.references.secret(context.namespace(), name)?;
        return match secret.map(|secret| secret.data.get(&key.key)) {
            Some(Some(value)) => Ok(Some(String::from_utf8_lossy(value).into_owned())),
            _ if key.optional.unwrap_or(false) => Ok(None),
            Some(None) => Err(ConfigProblem(format!("secret {name:?} has no key {:?}", key.key))),
            None => Err(missing("secret", name)),
        };
    }
    if let Some(key) = &source.file_key_ref {
        return from_file(context, key);
    }
    Err(ConfigProblem(
        "an environment variable has an unsupported source".to_owned(),
    ))
}

/// Returns a variable that an init container has written to a file.
fn from_file(context: &Context<'_>, key: &FileKeySelector) -> Result<Option<String>, ConfigProblem> {
    let Some(StartVariables { files, .. }) = context.at_start else {
        return Ok(None);
    };
    let name = (key.volume_name.clone(), key.path.clone(), key.key.clone());
    let found = match files.get(&name) {
        Some(Ok(lookup)) => lookup.clone().map_err(ConfigProblem)?,
        Some(Err(_)) | None if key.optional.unwrap_or(false) => None,
        Some(Err(error)) => return Err(ConfigProblem(error.clone())),
        None => None,
    };
    if found.is_none() && !key.optional.unwrap_or(false) {
        let message = format!(
            "environment variable key {:?} not found in file {:?}",
            key.key, key.path
        );
        return Err(ConfigProblem(message));
    }
    Ok(found)
}

/// Returns the value of a pod field such as `metadata.name` or `metadata.labels['app']`.
pub fn field_value(context: &Context<'_>, path: &str) -> Result<String, ConfigProblem> {
    let unsupported = || ConfigProblem(format!("field {path:?} cannot be referred to"));
    let meta = context.pod.metadata.as_ref().ok_or_else(unsupported)?;
    let spec = context.pod.spec.as_ref().ok_or_else(unsupported)?;
    let join = |addresses: &[IpAddr]| addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let first = |addresses: &[IpAddr]| addresses.first().map(ToString::to_string).unwrap_or_default();
    if let Some(key) = subscript(path, "metadata.labels") {
        return Ok(meta.labels.get(key).cloned().unwrap_or_default());
    }
    if let Some(key) = subscript(path, "metadata.annotations") {
        return Ok(meta.annotations.get(key).cloned().unwrap_or_default());
    }
    Ok(match path {
        "metadata.name" => meta.name.clone(),
        "metadata.namespace" => meta.namespace.clone(),
        "metadata.uid" => meta.uid.clone(),
        "metadata.labels" => listing(meta.labels.iter()),
        "metadata.annotations" => listing(meta.annotations.iter()),
        "spec.nodeName" => context.node.name.clone(),
        "spec.serviceAccountName" => spec.service_account_name.clone(),
        "status.hostIP" => first(&context.node.addresses),
        "status.hostIPs" => join(&context.node.addresses),
        "status.podIP" => first(context.pod_addresses),
        "status.podIPs" => join(context.pod_addresses),
        _ => return Err(unsupported()),
    })
}

/// Returns `key` from `base['key']`.
fn subscript<'a>(path: &'a str, base: &str) -> Option<&'a str> {
    path.strip_prefix(base)?.strip_prefix("['")?.strip_suffix("']")
}

/// Formats `key="value"` lines for downward API files.
fn listing<'a>(pairs: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let ordered: BTreeMap<&String, &String> = pairs.collect();
    ordered
        .iter()
        .map(|(key, value)| format!("{key}={}", quoted(value)))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Quotes a value with Go's escapes, because programs read these files with `strconv.Unquote`.
fn quoted(value: &str) -> String {
    let mut text = String::from('"');
    for letter in value.chars() {
        match letter {
            '"' | '\\' | '\n' | '\r' | '\t' => text.extend(letter.escape_default()),
            _ if letter.is_ascii_control() => text.push_str(&format!("\\x{:02x}", u32::from(letter))),
            _ if letter.is_control() => text.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => text.push(letter),
        }
    }
    text.push('"');
    text
}

/// Returns a container's limit or request, divided by the selector's divisor and rounded up.
pub fn resource_value(
    context: &Context<'_>,
    default_container: Option<&Container>,
    selector: &ResourceFieldSelector,
) -> Result<String, ConfigProblem> {
    let spec = context.pod.spec.as_ref();
    let named = spec.and_then(|spec| {
        spec.containers
            .iter()
            .chain(&spec.init_containers)
            .find(|other| other.name == selector.container_name)
    });
    let container = if selector.container_name.is_empty() {
        default_container
    } else {
        named
    };
    let container =
        container.ok_or_else(|| ConfigProblem(format!("there is no container {:?}", selector.container_name)))?;
    let unsupported = || ConfigProblem(format!("resource {:?} cannot be referred to", selector.resource));
    let (side, resource) = selector.resource.split_once('.').ok_or_else(unsupported)?;
    let empty = ResourceRequirements::default();
    let resources = container.resources.as_ref().unwrap_or(&empty);
    let is_limit = side == "limits";
    let quantity = match side {
        "limits" => resources.limits.get(resource),
        "requests" => resources.requests.get(resource),
        _ => return Err(unsupported()),
    };
    // Without a limit, that of the pod counts, or else what the node has for pods. A limit of zero is none.
    let is_set = |value: &i128| *value > 0;
    let of_pod = spec.and_then(|spec| spec.resources.as_ref()?.limits.get(resource));
    let of_node = context.node.allocatable.get(resource).copied();
    // A pod without a limit gets no huge pages.
    let of_node = of_node.filter(|_| !resource.starts_with(trireme_node_base::huge_pages::RESOURCE_PREFIX));
    let inherited = of_pod.and_then(quantity_value).filter(is_set).or(of_node);
    let own = quantity.and_then(quantity_value).filter(is_set);
    let milli_value = own.or(inherited.filter(|_| is_limit)).unwrap_or(0);
    let divisor = selector
        .divisor
        .as_ref()
        .and_then(quantity_value)
        .filter(|divisor| *divisor > 0);
    let divisor = divisor.unwrap_or(1_000);
    Ok(((milli_value + divisor - 1) / divisor).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_expanded() {
        let known = BTreeMap::from([("A".to_owned(), "1".to_owned()), ("B".to_owned(), "$(A)".to_owned())]);
        for (text, expected) in [
            ("plain", "plain"),
            ("$(A)", "1"),
            ("x$(A)y$(A)", "x1y1"),
            ("$(UNKNOWN)", "$(UNKNOWN)"),
            ("$$(A)", "$(A)"),
            ("$(B)", "$(A)"),
            ("$", "$"),
            ("a$b", "a$b"),
            ("$(A", "$(A"),
            ("$(A)$(A$($$", "1$(A$($"),
            ("$()x", "$()x"),
            ("$$$$", "$$"),
            ("ü$(A)ü", "ü1ü"),
        ] {
            assert_eq!(expand(text, &known).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn expansion_is_bounded() {
        let known = BTreeMap::from([("A".to_owned(), "x".repeat(limits::EXPANDED_VALUE_MAX_BYTES))]);
        assert!(expand("$(A)$(A)", &known).is_err());
        let words = vec!["$(A)".to_owned(); limits::EXPANDED_WORDS_MAX_BYTES / limits::EXPANDED_VALUE_MAX_BYTES + 1];
        assert!(expand_all(&words[1..], &known, &mut Budget::of_words()).is_ok());
        assert!(expand_all(&words, &known, &mut Budget::of_words()).is_err());
        let path = "x".repeat(limits::EXPANDED_PATH_MAX_BYTES + 1);
        assert!(expand_path(&path[1..], &known).is_ok());
        assert!(expand_path(&path, &known).is_err());
    }

    #[test]
    fn a_null_byte_is_refused_without_showing_the_value() {
        let check = |value: &str| check_values(&[("KEY".to_owned(), value.to_owned())]);
        assert_eq!(check("a\nb"), Ok(()));
        assert_eq!(check("a\0b").unwrap_err().0, "variable \"KEY\" contains a null byte");
    }

    #[test]
    fn values_are_quoted_as_in_go() {
        assert_eq!(
            quoted("a\"\\\n'\u{1b}\u{85}e\u{301}"),
            "\"a\\\"\\\\\\n'\\x1b\\u0085e\u{301}\""
        );
    }

    #[test]
    fn a_withheld_object_does_not_count_as_missing() {
        let mut secret = trireme_proto::api::core::v1::Secret::default();
        let annotations = &mut secret.metadata.get_or_insert_default().annotations;
        annotations.insert(trireme_proto::WITHHELD_ANNOTATION.to_owned(), "too large".to_owned());
        let mut references = References::default();
        references
            .secrets
            .insert(("shop".to_owned(), "keys".to_owned()), secret.into());
        assert_eq!(references.secret("shop", "keys").unwrap_err().0, "too large");
        assert!(references.secret("shop", "other").unwrap().is_none());
    }
}
