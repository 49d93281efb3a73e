//! Reads manifests from files, directories, the web, kustomizations and standard input. Each can contain several documents
//! and lists of objects.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, Result};
use serde::de::IgnoredAny;
use serde_json::Value;
use trireme_proto::selector::LabelSelector;
use trireme_proto::yaml::{self, Duplicate};

use crate::exit::{Exit, Failure};
use crate::input::glob::{expand, is_pattern};
use crate::input::url::{download, is_url};
use crate::limits;
use crate::object::Object;

/// Flags that name manifests.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct FileArgs {
    /// A file, a directory, a URL, or `-` for standard input; repeatable
    #[arg(short = 'f', long = "filename", value_name = "FILE", value_delimiter = ',')]
    filename: Vec<PathBuf>,
    /// A directory with a kustomization.yaml
    #[arg(short = 'k', long, value_name = "DIRECTORY", conflicts_with_all = ["filename", "recursive"])]
    kustomize: Option<PathBuf>,
    /// Also read subdirectories
    #[arg(short = 'R', long)]
    recursive: bool,
}

impl FileArgs {
    /// Returns true if manifests are named.
    pub fn is_given(&self) -> bool {
        !self.filename.is_empty() || self.kustomize.is_some()
    }

    /// Fails if no manifests are named.
    fn require(&self) -> Result<(), Failure> {
        if self.is_given() {
            return Ok(());
        }
        let help = "pass -f FILE, -f FOLDER, -k FOLDER, or -f - for standard input";
        Err(Failure::usage("must specify one of -f and -k").help(help))
    }

    /// Returns the content of the only file, for a request that takes it as it is.
    pub fn read_as_is(&self) -> Result<Vec<u8>> {
        match self.filename.as_slice() {
            [name] if name.as_os_str() == "-" => read_standard_input(),
            [name] => std::fs::read(name).with_context(|| format!("cannot read {}", name.display())),
            _ => Err(Failure::usage("--raw takes exactly one file")
                .help("pass -f FILE")
                .into()),
        }
    }
}

/// An object of a manifest and its location.
#[derive(Debug, Clone)]
pub struct Document {
    /// The parsed object.
    pub object: Object,
    /// Location, such as `hello.yaml, document 2`.
    pub place: String,
    /// Duplicate keys in the document.
    pub duplicates: Vec<Duplicate>,
}

/// Reads all named manifests, in order. Fails if none is named or they have no objects.
pub async fn read_named(args: &FileArgs) -> Result<Vec<Document>> {
    args.require()?;
    read(args).await
}

/// Reads all named manifests, in order. Fails if none is named. They may have no objects.
pub async fn read_if_any(args: &FileArgs) -> Result<Vec<Document>> {
    args.require()?;
    read_all(args).await
}

/// Reads all named manifests, in order. Fails if they have no objects.
pub async fn read(args: &FileArgs) -> Result<Vec<Document>> {
    let documents = read_all(args).await?;
    if documents.is_empty() && !args.filename.is_empty() {
        return Err(no_objects(&args.filename).into());
    }
    Ok(documents)
}

async fn read_all(args: &FileArgs) -> Result<Vec<Document>> {
    let mut documents = Vec::new();
    if let Some(folder) = &args.kustomize {
        for object in crate::kustomize::build(folder)? {
            let place = folder.display().to_string();
            flatten(object, &place, &[], &mut documents)
                .map_err(|reason| Failure::new(Exit::Invalid, format!("{place}: {reason}")))?;
        }
    }
    for name in &args.filename {
        let text = name.to_string_lossy();
        if text == "-" {
            parse("STDIN", &read_standard_input()?, &mut documents)?;
        } else if is_url(&text) {
            parse(&text, &download(&text).await?, &mut documents)?;
        } else {
            for file in files(name, args.recursive)? {
                read_file(&file, &mut documents)?;
            }
        }
    }
    Ok(documents)
}

/// Keeps only the documents with these labels.
pub fn select(documents: &mut Vec<Document>, selector: &str) -> Result<(), Failure> {
    let wanted = LabelSelector::from_str(selector).map_err(|error| Failure::usage(format!("--selector: {error}")))?;
    documents.retain(|document| {
        let labels = document.object.texts("/metadata/labels").into_iter();
        wanted.matches(&labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    });
    Ok(())
}

/// Fails if no document is left for a command.
pub fn require_some(documents: &[Document], command: &str) -> Result<(), Failure> {
    if documents.is_empty() {
        let failure = Failure::new(Exit::Invalid, format!("no objects passed to {command}"));
        return Err(failure.help("name a selector that fits the labels of the manifests"));
    }
    Ok(())
}

fn read_standard_input() -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let bound = limits::MANIFEST_MAX_BYTES as u64 + 1;
    let mut input = std::io::stdin().lock().take(bound);
    input.read_to_end(&mut bytes).context("cannot read standard input")?;
    Ok(bytes)
}

fn read_file(file: &Path, documents: &mut Vec<Document>) -> Result<()> {
    let place = file.display().to_string();
    let size = std::fs::metadata(file).map(|m| m.len()).unwrap_or_default();
    if size > limits::MANIFEST_MAX_BYTES as u64 {
        let message = format!("{place} is larger than {} bytes", limits::MANIFEST_MAX_BYTES);
        return Err(Failure::new(Exit::Invalid, message)
            .help("split it into several files")
            .into());
    }
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {place}"))?;
    parse(&place, &bytes, documents)
}

/// Error for manifests without objects. This is nearly always a mistake: an empty pipe, or a directory without
/// manifests.
fn no_objects(names: &[PathBuf]) -> Failure {
    let name = |path: &PathBuf| match path.to_str() {
        Some("-") => "standard input".to_owned(),
        _ => path.display().to_string(),
    };
    let names: Vec<String> = names.iter().map(name).collect();
    let verb = if names.len() == 1 { "holds" } else { "hold" };
    Failure::new(Exit::Invalid, format!("{} {verb} no objects", names.join(" and "))).help(
        "pass manifests in YAML or JSON: a file, a directory with *.yaml, *.yml or *.json files, or `-` for standard input",
    )
}

/// Returns the files of a path, sorted, so that the order does not depend on the file system.
fn files(name: &Path, recursive: bool) -> Result<Vec<PathBuf>> {
    if !name.exists() && is_pattern(name) {
        let found = expand(name);
        if found.is_empty() {
            let message = format!("no file fits the pattern {}", name.display());
            return Err(Failure::new(Exit::Local, message).into());
        }
        let found = found.iter().map(|name| files(name, recursive));
        return Ok(found.collect::<Result<Vec<_>>>()?.concat());
    }
    let metadata = match std::fs::metadata(name) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Err(Failure::new(Exit::Local, format!("the path {:?} does not exist", name.display())).into());
        }
        found => found.with_context(|| format!("cannot read {}", name.display()))?,
    };
    if !metadata.is_dir() {
        return Ok(vec![name.to_owned()]);
    }
    let entries = std::fs::read_dir(name).with_context(|| format!("cannot read {}", name.display()))?;
    let mut paths = entries.map(|e| e.map(|e| e.path())).collect::<Result<Vec<_>, _>>()?;
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        let extension = path.extension().and_then(|e| e.to_str()).unwrap_or_default();
        if path.is_dir() {
            if recursive {
                found.extend(files(&path, true)?);
            }
        } else if matches!(extension, "yaml" | "yml" | "json") {
            found.push(path);
        }
    }
    Ok(found)
}

fn parse(name: &str, bytes: &[u8], documents: &mut Vec<Document>) -> Result<()> {
    let invalid =
        |message: String| Failure::new(Exit::Invalid, message).help("correct the manifest; none of it was applied");
    let text = std::str::from_utf8(bytes).map_err(|_| invalid(format!("{name} is not UTF-8 text")))?;
    let pieces = json_objects(text);
    let mut read = Vec::new();
    for (position, piece) in pieces.iter().enumerate() {
        let found = yaml::read(piece, &limits::MANIFEST_BOUNDS);
        for document in found.map_err(|e| invalid(format!("error parsing {name}: {e}")))? {
            let number = position + document.number;
            read.push(yaml::Document { number, ..document });
        }
    }
    let several = read.len() > 1;
    for yaml::Document {
        number,
        value,
        duplicates,
    } in read
    {
        let place = if several {
            format!("{name}, document {number}")
        } else {
            name.to_owned()
        };
        flatten(value, &place, &duplicates, documents).map_err(|reason| invalid(format!("{place}: {reason}")))?;
    }
    Ok(())
}

/// Returns the texts of JSON objects that follow each other, as `jq` prints them. Any other text is returned whole.
fn json_objects(text: &str) -> Vec<&str> {
    let (mut pieces, mut start) = (Vec::new(), 0);
    if text.trim_start().starts_with('{') {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
        while let Some(value) = values.next() {
            if value.is_err() {
                return vec![text];
            }
            pieces.push(&text[start..values.byte_offset()]);
            start = values.byte_offset();
        }
    }
    if pieces.is_empty() { vec![text] } else { pieces }
}

/// Splits lists into their objects.
fn flatten(value: Value, place: &str, duplicates: &[Duplicate], documents: &mut Vec<Document>) -> Result<(), String> {
    let object = Object::new(value).map_err(|e| e.to_string())?;
    if !object.kind().ends_with("List") || object.value().get("items").is_none() {
        documents.push(Document {
            object,
            place: place.to_owned(),
            duplicates: duplicates.to_vec(),
        });
        return Ok(());
    }
    let Some(Value::Array(items)) = object.into_value().get_mut("items").map(Value::take) else {
        return Err("items: must be a list".to_owned());
    };
    for (position, item) in items.into_iter().enumerate() {
        flatten(item, &format!("{place}, items[{position}]"), duplicates, documents)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn nothing_is_told_with_a_way_out() {
        for (names, expected) in [
            (vec!["-"], "standard input holds no objects"),
            (vec!["a.yaml", "-"], "a.yaml and standard input hold no objects"),
        ] {
            let names: Vec<PathBuf> = names.into_iter().map(PathBuf::from).collect();
            let failure = no_objects(&names);
            assert_eq!((failure.exit, failure.message.as_str()), (Exit::Invalid, expected));
            assert!(!failure.help.is_empty());
        }
    }

    use crate::exit::Failure;

    fn read_text(text: &str) -> Result<Vec<String>, Failure> {
        let mut documents = Vec::new();
        parse("a.yaml", text.as_bytes(), &mut documents).map_err(|e| Failure::of(&e))?;
        Ok(documents
            .iter()
            .map(|d| format!("{}: {}/{}", d.place, d.object.kind(), d.object.name()))
            .collect())
    }

    #[test]
    fn documents_and_lists() {
        let text = "
apiVersion: v1
kind: ConfigMap
metadata: {name: a}
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Secret, metadata: {name: b}}
- {apiVersion: v1, kind: Pod, metadata: {name: c}}
";
        let expected = [
            "a.yaml, document 1: ConfigMap/a",
            "a.yaml, document 2, items[0]: Secret/b",
            "a.yaml, document 2, items[1]: Pod/c",
        ];
        assert_eq!(read_text(text).unwrap(), expected);
        let object =
            |name: &str| format!(r#"{{"apiVersion": "v1", "kind": "Secret", "metadata": {{"name": "{name}"}}}}"#);
        let expected = ["a.yaml, document 1: Secret/a", "a.yaml, document 2: Secret/b"];
        for between in ["", "\n", "\n---\n"] {
            let text = object("a") + between + &object("b");
            assert_eq!(read_text(&text).unwrap(), expected, "{between:?}");
        }
    }

    #[test]
    fn documents_are_selected() {
        let read = || {
            let mut documents = Vec::new();
            let text = "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {x: one}}}\n---\n\
                        {apiVersion: v1, kind: Pod, metadata: {name: b}}";
            parse("a.yaml", text.as_bytes(), &mut documents).unwrap();
            documents
        };
        let mut documents = read();
        select(&mut documents, "x=one").unwrap();
        assert_eq!(documents.len(), 1);
        select(&mut documents, "").unwrap();
        assert!(require_some(&documents, "apply").is_ok());
        select(&mut documents, "x=two").unwrap();
        assert!(require_some(&documents, "apply").is_err());
    }

    #[test]
    fn refusals() {
        let check = |text: &str, part: &str| {
            let failure = read_text(text).unwrap_err();
            assert_eq!(failure.exit, Exit::Invalid);
            assert!(failure.message.contains(part), "{failure}");
            assert!(failure.message.contains("a.yaml"), "{failure}");
        };
        check("kind: [", "error parsing a.yaml");
        check("just text", "not an object");
        check("kind: Pod", "apiVersion");
        check("apiVersion: v1", "kind");
        check("{apiVersion: v1, kind: List, items: 5}", "items");
        check("{apiVersion: v1, kind: Pod, metadata: 5}", "metadata");
    }

    #[tokio::test]
    async fn folders_are_read_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str| {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(
                path,
                format!("{{apiVersion: v1, kind: Pod, metadata: {{name: n{}}}}}", name.len()),
            )
            .unwrap();
        };
        for name in ["b.yaml", "aaa.yml", "readme.txt", "sub/c.json"] {
            write(name);
        }
        let names = async |name: &str, recursive| {
            let args = FileArgs {
                filename: vec![directory.path().join(name)],
                recursive,
                ..FileArgs::default()
            };
            let documents = read(&args).await.unwrap();
            let names = documents.iter().map(|d| d.object.name().to_owned());
            names.collect::<Vec<_>>()
        };
        assert_eq!(names("", false).await, ["n7", "n6"]);
        assert_eq!(names("", true).await, ["n7", "n6", "n10"]);
        assert_eq!(names("*.y*ml", false).await, ["n7", "n6"]);
    }
}
