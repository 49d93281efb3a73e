//! Resolves arguments (`po`, `deploy/hello`, `pods,svc`, `all`) to resource types, with the list of kinds from the
//! server.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::KINDS;
use trireme_proto::v1::{ApiResource, ResourceRef};

use crate::error_id::ErrorId;
use crate::exit::{Exit, Failure};
use crate::input::manifest::Document;
use crate::object::Object;

/// The kinds that the server supports.
#[derive(Debug, Clone, Default)]
pub struct Discovery {
    resources: Vec<ApiResource>,
}

/// A resource type with the requested names.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    /// The resource type.
    pub resource: ApiResource,
    /// Empty for all objects.
    pub names: Vec<String>,
}

/// Returns `deployment.apps`, as kubectl prints types.
pub fn qualified(resource: &ApiResource) -> String {
    if resource.group.is_empty() {
        resource.singular.clone()
    } else {
        format!("{}.{}", resource.singular, resource.group)
    }
}

/// Returns `apps/v1`, or `v1` in the core group.
pub fn api_version(resource: &ApiResource) -> String {
    if resource.group.is_empty() {
        resource.version.clone()
    } else {
        format!("{}/{}", resource.group, resource.version)
    }
}

/// Returns a reference to an object, or with an empty name to all objects of the type. Ignores the namespace for
/// cluster-scoped kinds.
pub fn reference(resource: &ApiResource, namespace: &str, name: &str) -> ResourceRef {
    ResourceRef {
        group: resource.group.clone(),
        version: resource.version.clone(),
        resource: resource.plural.clone(),
        namespace: if resource.namespaced {
            namespace.to_owned()
        } else {
            String::new()
        },
        name: name.to_owned(),
        subresource: String::new(),
    }
}

fn resource_of(kind: &KindInfo) -> ApiResource {
    let texts = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
    ApiResource {
        group: kind.group.to_owned(),
        version: kind.version.to_owned(),
        kind: kind.kind.to_owned(),
        plural: kind.plural.to_owned(),
        singular: kind.singular.to_owned(),
        short_names: texts(kind.short_names),
        categories: texts(kind.categories),
        namespaced: kind.namespaced,
        ..ApiResource::default()
    }
}

impl Discovery {
    /// Wraps a list of API resources.
    pub fn new(resources: Vec<ApiResource>) -> Self {
        Self { resources }
    }

    /// Returns the kinds that every server has. They need no request.
    pub fn built_in() -> Self {
        Self::default().with(KINDS.iter().map(|kind| kind.info()))
    }

    /// Adds kinds.
    #[must_use]
    pub fn with(mut self, kinds: impl IntoIterator<Item = &'static KindInfo>) -> Self {
        self.resources.extend(kinds.into_iter().map(resource_of));
        self
    }

    /// Returns all known API resources.
    pub fn resources(&self) -> &[ApiResource] {
        &self.resources
    }

    /// Returns the resource type of an object.
    pub fn of_object(&self, object: &Object) -> Result<&ApiResource, Failure> {
        let (api_version_wanted, kind) = (object.api_version(), object.kind());
        let found = self
            .resources
            .iter()
            .find(|r| r.kind == kind && api_version(r) == api_version_wanted);
        found.ok_or_else(|| {
            let mut known: Vec<String> = self
                .resources
                .iter()
                .filter(|r| r.kind == kind)
                .map(|r| format!("{} of {}", r.kind, api_version(r)))
                .collect();
            known.sort();
            let help = if known.is_empty() {
                "see `trireme api-resources` for the kinds that exist".to_owned()
            } else {
                format!("there is {}; correct apiVersion", known.join(", "))
            };
            let message = format!("no matches for kind {kind:?} in version {api_version_wanted:?}");
            Failure::new(Exit::NotFound, message)
                .id(ErrorId::UnknownKind)
                .help(help)
        })
    }

    /// Like [`Discovery::of_object`], for an object of a manifest.
    pub fn of_document(&self, document: &Document) -> Result<&ApiResource, Failure> {
        let object = &document.object;
        self.of_object(object).map_err(|mut failure| {
            failure.message = format!(
                "resource mapping not found for name: {:?} namespace: {:?} from {:?}: {}\nensure CRDs are installed first",
                object.name(),
                object.namespace(),
                document.place,
                failure.message
            );
            failure
        })
    }

    /// Finds a type by any of its names: plural, singular, short, kind; optionally followed by `.group` or
    /// `.version.group`.
    pub fn resource(&self, text: &str) -> Result<&ApiResource, Failure> {
        let lower = text.to_lowercase();
        let (name, rest) = lower.split_once('.').unwrap_or((&lower, ""));
        let matches_group = |r: &ApiResource| {
            rest.is_empty()
                || r.group == rest
                || (r.group.is_empty() && rest == r.version)
                || rest.strip_prefix(&r.version).and_then(|g| g.strip_prefix('.')) == Some(&r.group)
        };
        let matches_name = |r: &ApiResource| {
            r.plural == name
                || r.singular == name
                || r.kind.to_lowercase() == name
                || r.short_names.iter().any(|s| s == name)
        };
        let found = self.resources.iter().find(|r| matches_name(r) && matches_group(r));
        found.ok_or_else(|| {
            let near = self.nearest(name);
            let help = match near {
                Some(near) => format!("did you mean {near:?}? See `trireme api-resources`"),
                None => "see `trireme api-resources` for the kinds that exist".to_owned(),
            };
            Failure::new(
                Exit::NotFound,
                format!("the server doesn't have a resource type {text:?}"),
            )
            .id(ErrorId::UnknownKind)
            .help(help)
        })
    }

    /// Returns the types of a category, such as `all`, each in its first version.
    fn category(&self, name: &str) -> Vec<&ApiResource> {
        let mut found: Vec<&ApiResource> = Vec::new();
        for resource in self.resources.iter().filter(|r| r.categories.iter().any(|c| c == name)) {
            let is_known = |known: &&ApiResource| known.group == resource.group && known.plural == resource.plural;
            if !found.iter().any(is_known) {
                found.push(resource);
            }
        }
        found
    }

    /// Returns the stored types of a namespace except events, each in its first version.
    pub fn namespace_content(&self) -> Vec<&ApiResource> {
        let mut found: Vec<&ApiResource> = Vec::new();
        for resource in self.resources.iter().filter(|resource| resource.namespaced) {
            let is_event = resource.plural == "events" && ["", "events.k8s.io"].contains(&resource.group.as_str());
            let is_stored = resource.verbs.iter().any(|verb| verb == "watch");
            let is_known = |known: &&ApiResource| known.group == resource.group && known.plural == resource.plural;
            if is_stored && !is_event && !found.iter().any(is_known) {
                found.push(resource);
            }
        }
        found
    }

    /// Returns the type that the CustomResourceDefinition with this name defines, if it is served.
    pub fn defined_by(&self, definition: &str) -> Option<&ApiResource> {
        let (plural, group) = definition.split_once('.')?;
        self.resources.iter().find(|r| r.plural == plural && r.group == group)
    }

    /// Parses the positional arguments of most commands: `pods`, `pods a b`, `pods,svc`, `all`, `deploy/a svc/b`.
    pub fn targets(&self, arguments: &[String]) -> Result<Vec<Target>, Failure> {
        let Some(first) = arguments.first() else {
            return Err(Failure::usage("required resource not specified")
                .help("name one, such as `pods` or `deploy/hello`; see `trireme api-resources`"));
        };
        if arguments.iter().any(|a| a.contains('/')) {
            return self.slashed(arguments);
        }
        let names = arguments[1..].to_vec();
        let mut targets: Vec<Target> = Vec::new();
        for part in first.split(',').filter(|p| !p.is_empty()) {
            let category = self.category(&part.to_lowercase());
            if !(category.is_empty() || names.is_empty()) {
                return Err(Failure::usage(format!(
                    "{part:?} stands for several types, so it takes no names"
                )));
            }
            let found = if category.is_empty() {
                vec![self.resource(part)?]
            } else {
                category
            };
            for resource in found {
                if !targets.iter().any(|known| known.resource == *resource) {
                    targets.push(Target {
                        resource: resource.clone(),
                        names: names.clone(),
                    });
                }
            }
        }
        Ok(targets)
    }

    fn slashed(&self, arguments: &[String]) -> Result<Vec<Target>, Failure> {
        let mut targets: Vec<Target> = Vec::new();
        for argument in arguments {
            let Some((kind, name)) = argument.split_once('/') else {
                return Err(Failure::usage(
                    "there is no need to specify a resource type as a separate argument when passing arguments in \
                     resource/name form (e.g. 'trireme get resource/<resource_name>' instead of 'trireme get resource \
                     resource/<resource_name>'",
                ));
            };
            if name.contains('/') {
                return Err(Failure::usage(
                    "arguments in resource/name form may not have more than one slash",
                ));
            }
            if kind.is_empty() || name.is_empty() {
                return Err(Failure::usage(
                    "arguments in resource/name form must have a single resource and name",
                ));
            }
            let resource = self.resource(kind)?;
            match targets.last_mut() {
                Some(last) if last.resource == *resource => last.names.push(name.to_owned()),
                _ => targets.push(Target {
                    resource: resource.clone(),
                    names: vec![name.to_owned()],
                }),
            }
        }
        Ok(targets)
    }

    /// Like [`Discovery::targets`], but requires names.
    pub fn named_targets(&self, arguments: &[String]) -> Result<Vec<Target>, Failure> {
        let targets = self.targets(arguments)?;
        match targets.iter().find(|t| t.names.is_empty()) {
            None => Ok(targets),
            Some(target) => Err(no_name().help(format!("write {}/NAME", target.resource.singular))),
        }
    }

    /// Like [`Discovery::named_targets`], but requires exactly one object.
    pub fn one(&self, arguments: &[String]) -> Result<(ApiResource, String), Failure> {
        let targets = self.named_targets(arguments)?;
        match targets.as_slice() {
            [Target { resource, names }] if names.len() == 1 => Ok((resource.clone(), names[0].clone())),
            _ => Err(Failure::usage("exactly one object is expected here")),
        }
    }

    /// Returns the known name closest to a mistyped one.
    fn nearest(&self, name: &str) -> Option<&str> {
        let names = self
            .resources
            .iter()
            .flat_map(|r| [r.plural.as_str(), r.singular.as_str()]);
        names
            .map(|known| (distance(name, known), known))
            .filter(|(d, _)| *d <= 2)
            .min()
            .map(|(_, known)| known)
    }
}

/// Error for a type without the names of its objects.
pub(crate) fn no_name() -> Failure {
    Failure::usage("resource(s) were provided, but no name was specified")
}

/// Edit distance between two words (insert, delete, replace, exchange two neighbours).
pub fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut rows: Vec<Vec<usize>> = vec![(0..=b.len()).collect()];
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let replaced = rows[i - 1][j - 1] + usize::from(a[i - 1] != b[j - 1]);
            let mut least = replaced.min(row[j - 1] + 1).min(rows[i - 1][j] + 1);
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                least = least.min(rows[i - 2][j - 2] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    fn mk(group: &str, kind: &str, plural: &str, short: &[&str], categories: &[&str]) -> ApiResource {
        ApiResource {
            group: group.to_owned(),
            version: "v1".to_owned(),
            kind: kind.to_owned(),
            plural: plural.to_owned(),
            singular: kind.to_lowercase(),
            short_names: short.iter().map(|&s| s.to_owned()).collect(),
            namespaced: kind != "Node",
            categories: categories.iter().map(|&s| s.to_owned()).collect(),
            ..Default::default()
        }
    }

    fn discovery() -> Discovery {
        Discovery::new(vec![
            mk("", "Pod", "pods", &["po"], &["all"]),
            mk("", "Service", "services", &["svc"], &["all"]),
            mk("", "Node", "nodes", &["no"], &[]),
            mk("", "Event", "events", &["ev"], &[]),
            mk("events.k8s.io", "Event", "events", &["ev"], &[]),
            mk("apps", "Deployment", "deployments", &["deploy"], &["all"]),
            ApiResource {
                version: "v0".to_owned(),
                ..mk("apps", "Deployment", "deployments", &["deploy"], &["all"])
            },
        ])
    }

    fn show(arguments: &str) -> String {
        let arguments: Vec<String> = arguments.split_whitespace().map(str::to_owned).collect();
        match discovery().targets(&arguments) {
            Ok(targets) => {
                let one = |t: &Target| format!("{}{:?}", qualified(&t.resource), t.names);
                targets.iter().map(one).collect::<Vec<_>>().join(" ")
            }
            Err(failure) => format!("{failure} | {}", failure.help),
        }
    }

    #[test]
    fn targets() {
        for (arguments, expected) in [
            ("pods", "pod[]"),
            ("Pod a b", r#"pod["a", "b"]"#),
            ("po,svc", "pod[] service[]"),
            ("po,pods,all", "pod[] service[] deployment.apps[]"),
            ("all", "pod[] service[] deployment.apps[]"),
            (
                "deploy/a deployment/b svc/c",
                r#"deployment.apps["a", "b"] service["c"]"#,
            ),
            ("deployments.apps", "deployment.apps[]"),
            ("deployments.v1.apps a", r#"deployment.apps["a"]"#),
            ("events", "event[]"),
            ("events.events.k8s.io", "event.events.k8s.io[]"),
            ("all x", "\"all\" stands for several types, so it takes no names | "),
            (
                "pod/",
                "arguments in resource/name form must have a single resource and name | ",
            ),
            (
                "pod/a/b",
                "arguments in resource/name form may not have more than one slash | ",
            ),
            (
                "pds",
                "the server doesn't have a resource type \"pds\" | did you mean \"pods\"? See `trireme api-resources`",
            ),
            (
                "galleys",
                "the server doesn't have a resource type \"galleys\" | see `trireme api-resources` for the kinds that exist",
            ),
        ] {
            assert_eq!(show(arguments), expected, "{arguments}");
        }
    }

    #[test]
    fn typing_errors_are_near() {
        for (a, b, expected) in [
            ("get", "get", 0),
            ("gte", "get", 1),
            ("pds", "pods", 1),
            ("gte", "tree", 3),
            ("", "up", 2),
        ] {
            assert_eq!(distance(a, b), expected, "{a} {b}");
        }
    }

    #[test]
    fn objects() {
        let object = |v: serde_json::Value| Object::new(v).unwrap();
        let discovery = discovery();
        let found = discovery
            .of_object(&object(json!({"apiVersion": "apps/v1", "kind": "Deployment"})))
            .unwrap();
        assert_eq!(found.plural, "deployments");
        let error = discovery
            .of_object(&object(json!({"apiVersion": "v1", "kind": "Deployment"})))
            .unwrap_err();
        assert_eq!(error.exit, Exit::NotFound);
        assert!(discovery.targets(&["po/a".to_owned(), "svc".to_owned()]).is_err());
        assert_eq!(
            error.help,
            "there is Deployment of apps/v0, Deployment of apps/v1; correct apiVersion"
        );
        let found = discovery
            .of_object(&object(json!({"apiVersion": "apps/v0", "kind": "Deployment"})))
            .unwrap();
        assert_eq!(found.version, "v0");
    }

    #[test]
    fn cluster_scoped_kinds_have_no_namespace() {
        let discovery = discovery();
        assert_eq!(
            reference(discovery.resource("no").unwrap(), "default", "n").namespace,
            ""
        );
        assert_eq!(
            reference(discovery.resource("po").unwrap(), "default", "p").namespace,
            "default"
        );
    }
}
