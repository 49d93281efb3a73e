//! `edit` command: opens an object in an editor and writes back the changes. The user's text is never lost: if it
//! cannot be saved, the editor opens again, and the file is kept when the user gives up.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use clap::Args;
use trireme_cli_runtime::apply::{annotate, diff, three_way};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{pretty_json, print, say, warn_all};
use trireme_cli_runtime::resolve::qualified;
use trireme_cli_runtime::resources::Changed;
use trireme_cli_runtime::selected::{Selected, SelectedArgs};
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::WriteArgs;
use trireme_cli_runtime::{limits, tell};
use trireme_proto::{files, yaml};

/// Flags of `edit`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme edit deploy/hello
  trireme edit -f hello.yaml
  EDITOR=nano trireme edit configmap settings")]
pub struct EditArgs {
    /// TYPE NAME..., or TYPE/NAME...
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// The editor (default: KUBE_EDITOR, EDITOR or `vi`)
    #[arg(long, value_name = "PROGRAM")]
    editor: Option<String>,
    /// Part of the object, such as `status`
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    subresource: String,
    /// Format in the editor, and of the object that is printed afterwards
    #[arg(short = 'o', long, value_name = "FORMAT", value_parser = ["yaml", "json"])]
    output: Option<String>,
    /// Also print the change that was made, as a JSON merge patch
    #[arg(long)]
    output_patch: bool,
    /// Also show who manages which fields
    #[arg(long, hide = true)]
    show_managed_fields: bool,
    #[command(flatten)]
    write: WriteArgs,
}

const HEADER: &str = "\
# Edit the object below, save, and close the editor. If you change nothing, nothing is written.
# Comment lines above this one are ignored. If the object cannot be saved, the editor opens again.
";

/// Runs `trireme edit`.
pub async fn run(args: EditArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let mut outcomes = Outcomes::default();
    let selected = SelectedArgs::of(&args.files);
    for mut selected in selected.find(&args.resources, &discovery, session).await? {
        selected.place.subresource.clone_from(&args.subresource);
        outcomes.note(edit_one(&args, &selected, session).await)?;
    }
    outcomes.finish()
}

async fn edit_one(args: &EditArgs, selected: &Selected, session: &Session) -> Result<()> {
    let Selected { resource, place } = selected;
    let resources = session.resources();
    let mut shown = resources.get(place).await?;
    if !args.show_managed_fields {
        shown.remove_metadata("managedFields");
    }
    let options = args.write.options();
    let save = async |text: String| {
        let edited = parse(&text, &shown)?;
        // Write only the user's changes, to the object's latest version.
        if args.output_patch {
            let patch = diff::between(shown.value(), edited.value());
            say(format!("Patch: {patch}")).map_err(|error| Failure::of(&error))?;
        }
        let change = |live: &Object| {
            let wanted = three_way::rebase(shown.value(), edited.value(), live.value());
            if args.write.save_config {
                return Ok(annotate(&Object::new(wanted)?).into_value());
            }
            Ok(wanted)
        };
        let changed = resources.change(place, &options, change).await;
        changed.map_err(|error| Failure::of(&error))
    };
    let format = args.output.as_deref();
    let text = text_of(&shown, format);
    let file_name = format!("{}.{}", place.name, format.unwrap_or("yaml"));
    let edited = in_editor(args.editor.as_deref(), &file_name, text, save).await?;
    let Some(Changed {
        mut object,
        changed,
        warnings,
    }) = edited
    else {
        tell!("Edit cancelled, no changes made.");
        return Ok(());
    };
    warn_all(&warnings);
    if format.is_some() {
        object.remove_metadata("managedFields");
        return print(&text_of(&object, format));
    }
    let outcome = if changed { "edited" } else { "unchanged" };
    say(format!(
        "{}/{} {outcome}{}",
        qualified(resource),
        place.name,
        args.write.suffix()
    ))
}

fn text_of(object: &Object, format: Option<&str>) -> String {
    match format {
        Some("json") => pretty_json(object.value()),
        _ => yaml::to_string(object.value()),
    }
}

/// Lets the user change a text until `save` accepts it. Returns `None` if the user changed nothing.
pub(crate) async fn in_editor<T>(
    editor: Option<&str>,
    file_name: &str,
    original: String,
    save: impl AsyncFn(String) -> Result<T, Failure>,
) -> Result<Option<T>> {
    let from_environment = || {
        ["KUBE_EDITOR", "EDITOR"]
            .iter()
            .find_map(|name| std::env::var(name).ok())
    };
    let editor = editor.map(str::to_owned).or_else(from_environment);
    let editor = editor.unwrap_or_else(|| "vi".to_owned());
    let file = DraftFile::new(file_name);
    let open = |text: &str| file.edit(&editor, text);
    match edit(original.clone(), open, save).await {
        Ok(done) => {
            file.remove();
            Ok(done)
        }
        Err(failure) => Err(file.end(&original, failure).into()),
    }
}

/// Opens the editor until the text can be saved or the user makes no change. Giving up after an error is a failure.
async fn edit<T>(
    mut text: String,
    open: impl Fn(&str) -> Result<String, Failure>,
    save: impl AsyncFn(String) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let mut wrong: Option<Failure> = None;
    loop {
        let edited = without_header(&open(&with_header(&text, wrong.as_ref()))?);
        if edited == text || edited.trim().is_empty() {
            return wrong.map_or(Ok(None), Err);
        }
        text = edited;
        match save(text.clone()).await {
            Ok(saved) => return Ok(Some(saved)),
            Err(failure) if matches!(failure.exit, Exit::Invalid | Exit::Conflict | Exit::Usage) => {
                wrong = Some(failure);
            }
            // Editing the text cannot fix this error.
            Err(failure) => return Err(failure),
        }
    }
}

fn with_header(text: &str, wrong: Option<&Failure>) -> String {
    let Some(failure) = wrong else {
        return format!("{HEADER}{text}");
    };
    let comment = |line: &str| format!("# {line}\n");
    let said: String = failure
        .message
        .lines()
        .chain(failure.help.lines())
        .map(comment)
        .collect();
    format!("{HEADER}#\n# It was not saved:\n{said}{text}")
}

/// Returns the text after the leading comments.
fn without_header(text: &str) -> String {
    let lines = text.split_inclusive('\n');
    lines.skip_while(|line| line.starts_with('#')).collect()
}

/// Reads an edited object, which must still be the same one.
pub(crate) fn parse(text: &str, shown: &Object) -> Result<Object, Failure> {
    let edited = read_one(text)?;
    let identity = |object: &Object| [object.api_version(), object.kind(), object.namespace(), object.name()].join("/");
    if identity(&edited) != identity(shown) {
        let message = "apiVersion, kind, metadata.name and metadata.namespace cannot be changed";
        return Err(Failure::new(Exit::Invalid, message));
    }
    Ok(edited)
}

/// Reads one object from YAML or JSON.
pub(crate) fn read_one(text: &str) -> Result<Object, Failure> {
    let invalid = |reason: String| Failure::new(Exit::Invalid, reason);
    let documents =
        yaml::read(text, &limits::MANIFEST_BOUNDS).map_err(|e| invalid(format!("this is not YAML: {e}")))?;
    let [document] = documents.as_slice() else {
        return Err(invalid("exactly one object is expected".to_owned()));
    };
    Object::new(document.value.clone()).map_err(|e| invalid(e.to_string()))
}

/// Temporary file for the editor.
struct DraftFile(PathBuf);

impl DraftFile {
    fn new(name: &str) -> Self {
        let file_name = format!("trireme-edit-{}-{name}", std::process::id());
        Self(std::env::temp_dir().join(file_name))
    }

    /// Opens a text in the editor and returns the edited text.
    fn edit(&self, editor: &str, text: &str) -> Result<String, Failure> {
        let read_back = || {
            write_private(&self.0, text)?;
            open(editor, &self.0)?;
            std::fs::read_to_string(&self.0).with_context(|| format!("cannot read {}", self.0.display()))
        };
        read_back().map_err(|error| Failure::of(&error))
    }

    fn remove(&self) {
        // The user may have removed the file.
        let _ = std::fs::remove_file(&self.0);
    }

    /// Keeps the file if it has changes, and adds its path to the error.
    fn end(&self, original: &str, mut failure: Failure) -> Failure {
        let text = std::fs::read_to_string(&self.0).unwrap_or_default();
        if text.is_empty() || without_header(&text) == original {
            self.remove();
        } else {
            let place = format!("your text is kept in {}", self.0.display());
            failure.help = if failure.help.is_empty() {
                place
            } else {
                format!("{}; {place}", failure.help)
            };
        }
        failure
    }
}

/// Creates a file that only the user can read, because it may contain a Secret. Does not follow links.
fn write_private(path: &Path, text: &str) -> Result<()> {
    files::replace_file_unsynced(path, text.as_bytes(), 0o600)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Returns the command that opens a file. An editor with quotes or backslashes is a line for the shell, as in `kubectl`.
fn command(editor: &str, path: &Path) -> Command {
    if editor.contains(['"', '\'', '\\']) {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{editor} \"$0\"")).arg(path);
        return shell;
    }
    let mut words = editor.split_whitespace();
    let mut program = Command::new(words.next().unwrap_or("vi"));
    program.args(words).arg(path);
    program
}

fn open(editor: &str, path: &Path) -> Result<(), Failure> {
    let status = command(editor, path).status().map_err(|error| {
        Failure::new(Exit::Local, format!("cannot start the editor {editor:?}: {error}"))
            .help("set EDITOR to one that is installed")
    })?;
    if status.success() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Local,
        format!("the editor ended with {status}; nothing was changed"),
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;

    /// Edits `a: 1` with an editor that writes the given texts in turn. Returns the result and what the editor showed.
    async fn run(texts: &[&str]) -> (Result<Option<String>, Exit>, Vec<String>) {
        let (shown, left) = (RefCell::new(Vec::new()), RefCell::new(texts.iter()));
        let open = |text: &str| {
            shown.borrow_mut().push(text.to_owned());
            Ok(format!("{HEADER}{}", left.borrow_mut().next().unwrap()))
        };
        let save = async |text: String| match text.as_str() {
            "gone\n" => Err(Failure::new(Exit::NotFound, "it is gone")),
            "bad\n" => Err(Failure::new(Exit::Invalid, "a: must be set").help("see the manual")),
            _ => Ok(text),
        };
        let outcome = edit("a: 1\n".to_owned(), open, save).await;
        (outcome.map_err(|failure| failure.exit), shown.into_inner())
    }

    #[tokio::test]
    async fn the_editor_opens_again_with_what_is_wrong() {
        let (outcome, shown) = run(&["bad\n", "a: 2\n"]).await;
        assert_eq!(outcome, Ok(Some("a: 2\n".to_owned())));
        let again = format!("{HEADER}#\n# It was not saved:\n# a: must be set\n# see the manual\nbad\n");
        assert_eq!(shown, [format!("{HEADER}a: 1\n"), again]);
    }

    #[tokio::test]
    async fn leaving_without_a_change_ends_it() {
        assert_eq!(run(&["a: 1\n"]).await.0, Ok(None));
        assert_eq!(run(&[""]).await.0, Ok(None));
        assert_eq!(run(&["bad\n", "bad\n"]).await.0, Err(Exit::Invalid));
        assert_eq!(run(&["gone\n"]).await.0, Err(Exit::NotFound));
    }

    #[test]
    fn a_draft_is_private_and_written_again() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let file = DraftFile(directory.path().join("a.yaml"));
        for text in ["one", "two"] {
            assert_eq!(file.edit("true", text).unwrap(), text);
        }
        assert_eq!(file.edit(r"sed -i s/two/2\ 3/", "two").unwrap(), "2 3");
        assert_eq!(file.edit("true", "two").unwrap(), "two");
        assert_eq!(std::fs::metadata(&file.0).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(file.end("one", Failure::usage("x")).help.contains("a.yaml"));
        assert_eq!(file.end("two", Failure::usage("x")).help, "");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn only_the_same_object_is_taken() {
        let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}});
        let shown = Object::new(value).unwrap();
        let check = |text: &str| parse(text, &shown).map_err(|failure| failure.message);
        assert!(check("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {k: v}}").is_ok());
        for (text, part) in [
            ("a: [", "not YAML"),
            (
                "{apiVersion: v1, kind: ConfigMap, metadata: {name: b}}",
                "cannot be changed",
            ),
            ("kind: ConfigMap", "apiVersion"),
        ] {
            let message = check(text).unwrap_err();
            assert!(message.contains(part), "{text}: {message}");
        }
    }
}
