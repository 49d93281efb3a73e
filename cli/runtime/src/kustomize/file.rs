//! The fields of a `kustomization.yaml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

use super::{documents, invalid, read_file};
use crate::exit::Failure;

const NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// Fields of `kustomize` that this program does not support.
const UNSUPPORTED: [&str; 11] = [
    "buildMetadata",
    "configurations",
    "crds",
    "generators",
    "helmChartInflationGenerator",
    "helmCharts",
    "helmGlobals",
    "openapi",
    "transformers",
    "validators",
    "vars",
];

type Texts = BTreeMap<String, String>;

/// A parsed file.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Kustomization {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: Value,
    pub(super) resources: Vec<String>,
    pub(super) bases: Vec<String>,
    pub(super) components: Vec<String>,
    pub(super) namespace: String,
    pub(super) name_prefix: String,
    pub(super) name_suffix: String,
    pub(super) common_labels: Texts,
    pub(super) labels: Vec<Labels>,
    pub(super) common_annotations: Texts,
    #[serde(alias = "imageTags")]
    pub(super) images: Vec<Image>,
    pub(super) replicas: Vec<Replicas>,
    pub(super) config_map_generator: Vec<Generator>,
    pub(super) secret_generator: Vec<Generator>,
    pub(super) generator_options: GeneratorOptions,
    pub(super) patches: Vec<Patch>,
    pub(super) patches_strategic_merge: Vec<String>,
    pub(super) patches_json6902: Vec<Patch>,
    pub(super) replacements: Vec<ReplacementEntry>,
    pub(super) sort_options: Option<SortOptions>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Labels {
    pub(super) pairs: Texts,
    pub(super) include_selectors: bool,
    pub(super) include_templates: bool,
    pub(super) include_volume_claim_templates: bool,
    pub(super) fields: Vec<FieldSpec>,
}

/// A field of some kinds. Empty texts stand for any.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct FieldSpec {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) path: String,
    pub(super) create: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Image {
    pub(super) name: String,
    pub(super) new_name: String,
    pub(super) new_tag: String,
    pub(super) tag_suffix: String,
    pub(super) digest: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Replicas {
    pub(super) name: String,
    pub(super) count: i64,
}

/// A ConfigMap or Secret to generate.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Generator {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) behavior: String,
    pub(super) literals: Vec<String>,
    pub(super) files: Vec<String>,
    pub(super) envs: Vec<String>,
    pub(super) env: String,
    /// Only of Secrets.
    #[serde(rename = "type")]
    pub(super) secret_type: String,
    pub(super) options: GeneratorOptions,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct GeneratorOptions {
    pub(super) labels: Texts,
    pub(super) annotations: Texts,
    pub(super) disable_name_suffix_hash: bool,
    pub(super) immutable: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Patch {
    pub(super) path: String,
    pub(super) patch: String,
    pub(super) target: Option<Selector>,
    pub(super) options: PatchOptions,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct PatchOptions {
    pub(super) allow_name_change: bool,
    pub(super) allow_kind_change: bool,
}

/// Selects objects. The first five fields are regular expressions; empty ones select all.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Selector {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) label_selector: String,
    pub(super) annotation_selector: String,
}

/// A replacement, or a file with some.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct ReplacementEntry {
    pub(super) path: String,
    pub(super) source: Option<Source>,
    pub(super) source_value: Option<String>,
    pub(super) targets: Vec<Target>,
}

/// A field of one object.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Source {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) field_path: String,
    pub(super) options: FieldOptions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct Target {
    pub(super) select: Selector,
    pub(super) reject: Vec<Selector>,
    pub(super) field_paths: Vec<String>,
    pub(super) options: FieldOptions,
}

/// A part of a text, between delimiters.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct FieldOptions {
    pub(super) delimiter: String,
    pub(super) index: i64,
    pub(super) create: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct SortOptions {
    pub(super) order: String,
    pub(super) legacy_sort_options: Option<LegacySortOptions>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(super) struct LegacySortOptions {
    pub(super) order_first: Vec<String>,
    pub(super) order_last: Vec<String>,
}

impl Kustomization {
    /// Reads the file of a folder. Returns its path, too.
    pub(super) fn read(folder: &Path, is_component: bool) -> Result<(PathBuf, Self)> {
        let found: Vec<PathBuf> = NAMES
            .iter()
            .map(|name| folder.join(name))
            .filter(|path| path.is_file())
            .collect();
        let path = match found.as_slice() {
            [path] => path.clone(),
            [] => {
                let message = format!("{} has no {}", folder.display(), NAMES[0]);
                let help = "create one that lists the manifests under `resources`, or pass the folder with -f";
                return Err(invalid(message).help(help).into());
            }
            _ => return Err(invalid(format!("{} has several files with a kustomization", folder.display())).into()),
        };
        let place = path.display().to_string();
        let text = String::from_utf8(read_file(&path)?).map_err(|_| invalid(format!("{place} is not UTF-8 text")))?;
        let file = Self::parse(&text, &place, is_component).with_context(|| place.clone())?;
        Ok((path, file))
    }

    fn parse(text: &str, place: &str, is_component: bool) -> Result<Self, Failure> {
        let mut documents = documents(text, place)?;
        if documents.len() > 1 {
            return Err(invalid("exactly one document is expected"));
        }
        let mut value = documents.pop().unwrap_or_default();
        let Some(map) = value.as_object_mut().filter(|map| !map.is_empty()) else {
            return Err(invalid("it is empty"));
        };
        map.retain(|_, value| !value.is_null());
        if let Some(field) = UNSUPPORTED.iter().find(|field| map.contains_key(**field)) {
            let help = "build it with the program `kustomize`, and pass its output with -f -";
            return Err(invalid(format!("{field} is not supported")).help(help));
        }
        let file: Self = serde_json::from_value(value).map_err(|error| invalid(error.to_string()))?;
        let (kind, version) = match is_component {
            true => ("Component", "kustomize.config.k8s.io/v1alpha1"),
            false => ("Kustomization", "kustomize.config.k8s.io/v1beta1"),
        };
        if file.kind != kind && (is_component || !file.kind.is_empty()) {
            return Err(invalid(format!(
                "kind: is {:?}, but {kind:?} is expected here",
                file.kind
            )));
        }
        if !file.api_version.is_empty() && file.api_version != version {
            return Err(invalid(format!(
                "apiVersion: is {:?}, must be {version:?}",
                file.api_version
            )));
        }
        Ok(file)
    }
}
