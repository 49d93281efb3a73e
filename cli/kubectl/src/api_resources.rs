//! `api-resources` command: lists the kinds that the cluster supports.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{Format, OutputArgs, print, print_value};
use trireme_cli_runtime::resolve::api_version;
use trireme_cli_runtime::served::served;
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::ApiResource;

/// Column to sort by.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SortBy {
    Name,
    Kind,
}

/// Flags of `api-resources`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme api-resources
  trireme api-resources -o wide
  trireme api-resources --verbs list,watch --sort-by name
  trireme api-resources --namespaced=false -o name")]
pub struct ApiResourcesArgs {
    #[command(flatten)]
    output: OutputArgs,
    /// Show only namespaced kinds, or with `false` only the others
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    namespaced: Option<bool>,
    /// Show only kinds of this API group; empty for the core group
    #[arg(long, value_name = "GROUP")]
    api_group: Option<String>,
    /// Show only kinds that support all of these verbs
    #[arg(long, value_delimiter = ',', value_name = "VERBS")]
    verbs: Vec<String>,
    /// Show only kinds of all of these categories, such as `all`
    #[arg(long, value_delimiter = ',', value_name = "CATEGORIES")]
    categories: Vec<String>,
    /// Sort by this column; otherwise by API group
    #[arg(long, value_enum)]
    sort_by: Option<SortBy>,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
    /// Use the list that a command has read before, if there is one
    #[arg(long)]
    cached: bool,
}

impl ApiResourcesArgs {
    fn wants(&self, resource: &ApiResource) -> bool {
        let has_all = |own: &[String], wanted: &[String]| wanted.iter().all(|wanted| own.contains(wanted));
        self.namespaced.is_none_or(|n| n == resource.namespaced)
            && self.api_group.as_ref().is_none_or(|group| *group == resource.group)
            && has_all(&resource.verbs, &self.verbs)
            && has_all(&resource.categories, &self.categories)
    }

    /// Returns the wanted kinds, each in its preferred version, sorted.
    fn selected<'r>(&self, all: &'r [ApiResource]) -> Vec<&'r ApiResource> {
        let mut selected: Vec<&ApiResource> = Vec::new();
        for resource in all.iter().filter(|resource| self.wants(resource)) {
            let is_known = |known: &&ApiResource| (&known.group, &known.plural) == (&resource.group, &resource.plural);
            if !selected.iter().any(is_known) {
                selected.push(resource);
            }
        }
        selected.sort_by_key(|resource| {
            let first = match self.sort_by {
                None => &resource.group,
                Some(SortBy::Name) => &resource.plural,
                Some(SortBy::Kind) => &resource.kind,
            };
            (first.clone(), resource.plural.clone())
        });
        selected
    }
}

/// Returns a kind as the Kubernetes API lists it.
fn as_json(resource: &ApiResource) -> Value {
    let mut value = json!({
        "name": resource.plural, "singularName": resource.singular, "namespaced": resource.namespaced,
        "version": resource.version, "kind": resource.kind, "verbs": resource.verbs,
    });
    if !resource.group.is_empty() {
        value["group"] = json!(resource.group);
    }
    for (field, names) in [
        ("shortNames", &resource.short_names),
        ("categories", &resource.categories),
    ] {
        if !names.is_empty() {
            value[field] = json!(names);
        }
    }
    value
}

/// Runs `trireme api-resources`.
pub async fn run(args: ApiResourcesArgs, session: &Session) -> Result<()> {
    let all = if args.cached {
        session.cached_discovery().await?.resources().to_vec()
    } else {
        served(session).await?
    };
    let selected = args.selected(&all);
    if args.output.format() == Format::Name {
        let name = |resource: &&ApiResource| match resource.group.as_str() {
            "" => format!("{}\n", resource.plural),
            group => format!("{}.{group}\n", resource.plural),
        };
        return print(&selected.iter().map(name).collect::<String>());
    }
    let format = args.output.format();
    if !matches!(format, Format::Table | Format::Wide) {
        let resources: Vec<Value> = selected.into_iter().map(as_json).collect();
        let list = json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": "", "resources": resources});
        return print_value(&format, list);
    }
    let wide = format == Format::Wide;
    let mut header = vec!["Name", "Shortnames", "APIVersion", "Namespaced", "Kind"];
    if wide {
        header.extend(["Verbs", "Categories"]);
    }
    let mut table = Table::new(header);
    for resource in selected {
        let mut row = vec![
            resource.plural.clone(),
            resource.short_names.join(","),
            api_version(resource),
            resource.namespaced.to_string(),
            resource.kind.clone(),
        ];
        if wide {
            row.extend([resource.verbs.join(","), resource.categories.join(",")]);
        }
        table.row(row);
    }
    print(&table.render(!args.no_headers))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_selected_and_sorted() {
        let kind = |group: &str, plural: &str, verbs: &[&str]| ApiResource {
            group: group.to_owned(),
            plural: plural.to_owned(),
            verbs: verbs.iter().map(|&verb| verb.to_owned()).collect(),
            ..ApiResource::default()
        };
        let all = [
            kind("b", "x", &["get", "list"]),
            kind("", "y", &["get"]),
            kind("", "a", &["list"]),
            kind("b", "x", &["get"]),
        ];
        let names = |sort_by, verbs: &[&str]| {
            let args = ApiResourcesArgs {
                output: OutputArgs::default(),
                namespaced: None,
                api_group: None,
                verbs: verbs.iter().map(|&verb| verb.to_owned()).collect(),
                categories: Vec::new(),
                sort_by,
                no_headers: false,
                cached: false,
            };
            let selected = args.selected(&all);
            let names = selected.iter().map(|resource| resource.plural.clone());
            names.collect::<Vec<_>>().join("")
        };
        assert_eq!(names(None, &[]), "ayx");
        assert_eq!(names(Some(SortBy::Name), &[]), "axy");
        assert_eq!(names(None, &["get", "list"]), "x");
        let expected = json!({
            "name": "x", "singularName": "", "namespaced": false, "group": "b", "version": "", "kind": "", "verbs": ["get"],
        });
        assert_eq!(as_json(&all[3]), expected);
    }
}
