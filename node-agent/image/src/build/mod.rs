//! Makes images from a folder: by a Containerfile, or without one from the folder's only program.
//!
//! No other tool and no daemon is needed, except that `FROM debian-packages` uses `apt-get`, and `RUN` needs root. Files get no
//! times and, unless the Containerfile says otherwise, belong to root. So the same input gives the same image.

mod accounts;
mod containerfile;
mod debian;
mod pattern;
mod problem;
mod program;
mod run;
mod sources;
mod stage;
mod steps;
#[cfg(test)]
mod tests;
mod tree;

use super::ImageError;
use super::layer::write_image;
use containerfile::{Base, Instruction, Statement, Variables, statements};
use pattern::{IGNORE_FILES, Ignored};
use problem::{Problem, problem};
use sources::Sources;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use steps::Builder;

/// Names under which a folder can have its Containerfile.
const FILE_NAMES: [&str; 2] = ["Containerfile", "Dockerfile"];
/// Left out of a folder without a Containerfile.
const HISTORY_FOLDER: &str = ".git";

/// Order to build an image.
#[derive(Clone, Debug, Default)]
pub struct BuildRequest {
    /// The folder, or one program.
    pub context: PathBuf,
    /// The Containerfile. Default: the one in the folder.
    pub file: Option<PathBuf>,
    /// The image's name. Default: that of the folder. Without a tag, it gets the first digits of the image's id.
    pub name: Option<String>,
    /// Values for `ARG`.
    pub arguments: BTreeMap<String, String>,
    /// Stage to build. Default: the last one.
    pub target: Option<String>,
    /// Directory that keeps downloaded packages.
    pub cache: PathBuf,
}

/// A built image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltImage {
    /// Full name.
    pub name: String,
    /// Hexadecimal SHA-256 of its configuration.
    pub id: String,
    /// Size of its archive, in bytes.
    pub size_bytes: u64,
}

/// Error of a build.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A statement of the Containerfile is invalid or failed.
    #[error("{file}:{line}: {problem}")]
    Statement {
        /// The file's name.
        file: String,
        /// Number of the line, from 1.
        line: usize,
        /// Description with the remedy.
        problem: String,
    },
    /// The folder or the request cannot be used.
    #[error("{0}")]
    Input(String),
    /// The archive cannot be written.
    #[error(transparent)]
    Image(#[from] ImageError),
}

impl From<Problem> for BuildError {
    fn from(problem: Problem) -> Self {
        Self::Input(problem.to_string())
    }
}

/// A build whose Containerfile was read.
#[derive(Debug)]
pub struct Build {
    request: BuildRequest,
    folder: PathBuf,
    /// Name of the Containerfile for messages. Empty without one.
    file: String,
    statements: Vec<Statement>,
    sources: Sources,
    name: String,
}

impl Build {
    /// Reads the Containerfile.
    ///
    /// # Errors
    /// Fails if the folder or the file cannot be read, or has a line that is not a statement.
    pub fn read(request: BuildRequest) -> Result<Self, BuildError> {
        let unreadable = |path: &Path, error: std::io::Error| {
            let message = error.to_string();
            let end = message.find(" (os error ").unwrap_or(message.len());
            BuildError::Input(format!("cannot read {}: {}", path.display(), &message[..end]))
        };
        let context = request
            .context
            .canonicalize()
            .map_err(|error| unreadable(&request.context, error))?;
        let is_program = context.is_file();
        let folder = if is_program {
            context.parent().unwrap_or(Path::new("/")).to_owned()
        } else {
            context.clone()
        };
        let of_folder = || {
            FILE_NAMES
                .iter()
                .map(|name| folder.join(name))
                .find(|path| path.is_file())
        };
        let file = request
            .file
            .clone()
            .or_else(|| if is_program { None } else { of_folder() });
        let (file, statements, ignored) = match file {
            None => (String::new(), Vec::new(), Ignored::parse(HISTORY_FOLDER)),
            Some(path) => {
                let text = std::fs::read_to_string(&path).map_err(|error| unreadable(&path, error))?;
                let name = path.strip_prefix(&folder).unwrap_or(&path).display().to_string();
                let statements = statements(&text).map_err(|(line, problem)| BuildError::Statement {
                    file: name.clone(),
                    line,
                    problem: problem.to_string(),
                })?;
                let ignored = IGNORE_FILES
                    .iter()
                    .find_map(|name| std::fs::read_to_string(folder.join(name)).ok());
                (name, statements, Ignored::parse(&ignored.unwrap_or_default()))
            }
        };
        let name = match &request.name {
            Some(name) => name.clone(),
            None => name_of(&context)?,
        };
        // An invalid name is told before anything is built.
        super::normalise(&name)?;
        let sources = Sources {
            root: folder.clone(),
            ignored,
            name: request.context.display().to_string(),
        };
        Ok(Self {
            request,
            folder,
            file,
            statements,
            sources,
            name,
        })
    }

    /// Returns the names of the images that the build starts with or copies from. [`Build::run`] needs their archives.
    ///
    /// # Errors
    /// Fails if a statement that names an image is invalid.
    pub fn base_images(&self) -> Result<Vec<String>, BuildError> {
        let mut variables = Variables::new();
        let (mut stages, mut images) = (Vec::new(), Vec::new());
        for statement in &self.statements {
            let names_image = ["FROM", "COPY"].contains(&statement.keyword.as_str());
            // The variables of `FROM` are declared before the first one.
            let is_global = statement.keyword == "ARG" && stages.is_empty();
            if !names_image && !is_global {
                continue;
            }
            let parsed = Instruction::parse(statement, &variables);
            match parsed.map_err(|problem| self.error_at(statement, &problem))? {
                Instruction::Arg { name, default } => {
                    let value = self.request.arguments.get(&name).cloned().or(default);
                    variables.insert(name, value.unwrap_or_default());
                }
                Instruction::From { base, stage } => {
                    if let Base::Image(name) = base {
                        images.push((name, stages.clone()));
                    }
                    let number = stages.len().to_string();
                    stages.push(stage.unwrap_or(number));
                }
                Instruction::Copy(copy) => {
                    images.extend(copy.from.map(|from| (from, stages.clone())));
                }
                _ => {}
            }
        }
        let mut names: Vec<String> = images
            .into_iter()
            .filter(|(name, stages)| !is_stage(name, stages) && self.archive(name).is_none())
            .map(|(name, _)| name)
            .collect();
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Returns the path of an archive that a statement names.
    fn archive(&self, name: &str) -> Option<PathBuf> {
        let path = self.folder.join(name);
        (name.ends_with(".tar") && path.is_file()).then_some(path)
    }

    /// Builds the image, and writes its archive to `output`. `archives` has the [`Build::base_images`] by name. `report` gets
    /// lines about the progress.
    ///
    /// # Errors
    /// Fails if a statement cannot be executed.
    pub fn run(
        &self,
        archives: &BTreeMap<String, PathBuf>,
        output: &Path,
        report: &mut dyn FnMut(&str),
    ) -> Result<BuiltImage, BuildError> {
        // Unpacked images have set-user-ID programs, which other users must not reach.
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let scratch = tempfile::Builder::new()
            .prefix("trireme-build.")
            .permissions(private)
            .tempdir();
        let scratch = scratch.map_err(ImageError::io("create a directory in", &std::env::temp_dir()))?;
        let mut builder = Builder::new(self, archives, scratch.path());
        if self.file.is_empty() {
            builder.pack_program(report)?;
        }
        for (index, statement) in self.statements.iter().enumerate() {
            let target = self.request.target.as_deref();
            if statement.keyword == "FROM" && builder.has(target) {
                break;
            }
            report(&format!("[{}/{}] {statement}", index + 1, self.statements.len()));
            let executed = builder.execute(statement, report);
            executed.map_err(|problem| self.error_at(statement, &problem))?;
        }
        let stage = builder.finish(self.request.target.as_deref())?;
        if let Some(program) = stage.missing_program() {
            report(&format!(
                "warning: {program:?}, which containers start, is not in the image"
            ));
        }
        let (name, id) = write_image(output, &self.name, &stage.configuration(), &stage.layers)?;
        let size_bytes = std::fs::metadata(output).map_err(ImageError::io("read", output))?.len();
        Ok(BuiltImage { name, id, size_bytes })
    }

    fn error_at(&self, statement: &Statement, problem: &Problem) -> BuildError {
        BuildError::Statement {
            file: self.file.clone(),
            line: statement.line,
            problem: problem.to_string(),
        }
    }
}

fn is_stage(name: &str, stages: &[String]) -> bool {
    let name = name.to_ascii_lowercase();
    stages
        .iter()
        .enumerate()
        .any(|(index, stage)| *stage == name || index.to_string() == name)
}

/// Returns a name for the image of a folder or program.
fn name_of(context: &Path) -> Result<String, Problem> {
    let name = context
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_ascii_lowercase();
    let allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.chars().all(allowed);
    if is_valid {
        Ok(name)
    } else {
        Err(problem(format!(
            "{name:?} cannot be the name of an image; pass another one with --tag"
        )))
    }
}
