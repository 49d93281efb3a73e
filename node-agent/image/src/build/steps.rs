//! Executes the statements of a Containerfile.

use super::accounts::{Accounts, Owner};
use super::containerfile::{Base, Command, Copy, Instruction, Statement, Variables};
use super::pattern::Ignored;
use super::problem::{Problem, problem};
use super::program::{self, Program};
use super::run::Root;
use super::sources::{Source, Sources, unreadable};
use super::stage::{Files, Mark, Stage};
use super::tree::Entry;
use super::{Build, debian};
use crate::capabilities::FileCapabilities;
use crate::layer::FileAttributes;
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Directory of the files of a folder without a Containerfile.
const PROGRAM_DIRECTORY: &str = "/app";
/// Permission bits that files of the folder keep. The others depend on the settings of the machine that checked them out.
const MODE_MASK: u32 = 0o755;
/// Permission bits that files of a stage or an image keep: all.
const IMAGE_MODE_MASK: u32 = 0o7777;
const DIRECTORY_MODE: u32 = 0o755;

/// A build in progress.
pub(super) struct Builder<'a> {
    build: &'a Build,
    archives: &'a BTreeMap<String, PathBuf>,
    scratch: &'a Path,
    stages: Vec<Stage>,
    /// Unpacked files by number of the stage.
    roots: BTreeMap<usize, Root>,
    /// Variables that are declared before the first `FROM`.
    global: Variables,
    /// Variables of `ARG` in the current stage.
    declared: Variables,
}

impl<'a> Builder<'a> {
    pub(super) fn new(build: &'a Build, archives: &'a BTreeMap<String, PathBuf>, scratch: &'a Path) -> Self {
        Self {
            build,
            archives,
            scratch,
            stages: Vec::new(),
            roots: BTreeMap::new(),
            global: Variables::new(),
            declared: Variables::new(),
        }
    }

    fn stage(&mut self) -> Result<&mut Stage, Problem> {
        let stage = self.stages.last_mut();
        stage.ok_or_else(|| problem("the first instruction must be FROM, such as `FROM scratch`"))
    }

    /// Returns the variables that a statement can use.
    fn variables(&self) -> Variables {
        let Some(stage) = self.stages.last() else {
            return self.global.clone();
        };
        let env = stage.env().map(|(name, value)| (name.to_owned(), value.to_owned()));
        self.declared.clone().into_iter().chain(env).collect()
    }

    /// Returns true if the wanted stage has begun.
    pub(super) fn has(&self, target: Option<&str>) -> bool {
        target.is_some_and(|target| self.position(target).is_some())
    }

    fn position(&self, name: &str) -> Option<usize> {
        let name = name.to_ascii_lowercase();
        let by_name = self
            .stages
            .iter()
            .rposition(|stage| stage.name.as_deref() == Some(name.as_str()));
        by_name.or_else(|| name.parse().ok().filter(|index| *index < self.stages.len()))
    }

    /// Returns the wanted stage, or the last one.
    pub(super) fn finish(mut self, target: Option<&str>) -> Result<Stage, Problem> {
        let position = match target {
            None => self.stages.len().checked_sub(1),
            Some(target) => self.position(target),
        };
        let position = position.ok_or_else(|| match target {
            Some(target) => problem(format!("{} has no stage {target:?}", self.build.file)),
            None => problem(format!("{} has no FROM", self.build.file)),
        })?;
        Ok(self.stages.swap_remove(position))
    }

    pub(super) fn execute(&mut self, statement: &Statement, report: &mut dyn FnMut(&str)) -> Result<(), Problem> {
        let text = statement.to_string();
        match Instruction::parse(statement, &self.variables())? {
            Instruction::Arg { name, default } => {
                let given = self.build.request.arguments.get(&name).cloned();
                // Without a value of its own, `ARG` in a stage takes the one from before the first `FROM`.
                let value = given.or(default).or_else(|| self.global.get(&name).cloned());
                let variables = if self.stages.is_empty() {
                    &mut self.global
                } else {
                    &mut self.declared
                };
                variables.insert(name, value.unwrap_or_default());
            }
            Instruction::From { base, stage } => {
                let mut started = self.start(&base, &text, report)?;
                started.name = stage;
                started.has_own_cmd = false;
                self.stages.push(started);
                self.declared.clear();
            }
            Instruction::Copy(copy) => self.copy(&copy, &text)?,
            Instruction::Run(command) => self.run(command, &text)?,
            Instruction::Env(pairs) => {
                let stage = self.stage()?;
                pairs.iter().for_each(|(name, value)| stage.set_env(name, value));
                stage.note(&text);
            }
            Instruction::User(user) => {
                let scratch = self.scratch;
                let stage = self.stage()?;
                // Kubernetes verifies `runAsNonRoot` only for numbers.
                stage.settings.user = Some(if user.parse::<u64>().is_ok() {
                    user
                } else {
                    let Owner { user, group } = stage.owner(&user, scratch)?;
                    format!("{user}:{group}")
                });
                stage.note(&text);
            }
            Instruction::Workdir(directory) => {
                let scratch = self.scratch;
                let stage = self.stage()?;
                let directory = stage.absolute(&directory);
                stage.settings.working_dir = Some(directory.display().to_string());
                // As with BuildKit, a new directory belongs to the present user.
                let name = stage.settings.user.clone().unwrap_or_default();
                let owner = Accounts::read(stage)?.find(&name).unwrap_or_default();
                let attributes = owner.with_mode(DIRECTORY_MODE);
                stage.add_layer(scratch, &text, |files| files.directory(&directory, attributes))?;
            }
            Instruction::Ignored(reason) => report(&format!("warning: {} has no effect: {reason}", statement.keyword)),
            other => {
                let stage = self.stage()?;
                set(stage, other);
                stage.note(&text);
            }
        }
        Ok(())
    }

    fn start(&self, base: &Base, text: &str, report: &mut dyn FnMut(&str)) -> Result<Stage, Problem> {
        match base {
            Base::Scratch => Ok(Stage::empty()),
            Base::DebianPackages(names) => {
                let packages = debian::download(names, &self.build.request.cache, self.scratch)?;
                report(&format!("{} packages, with those that they need", packages.len()));
                let mut stage = Stage::empty();
                stage.adds_users = true;
                stage.add_layer(self.scratch, text, |files| debian::write(&packages, files))?;
                Ok(stage)
            }
            Base::Image(name) => match self.position(name) {
                Some(position) => Ok(self.stages[position].clone()),
                None => Stage::of_archive(&self.archive(name)?),
            },
        }
    }

    fn archive(&self, name: &str) -> Result<PathBuf, Problem> {
        let found = self.build.archive(name).or_else(|| self.archives.get(name).cloned());
        found.ok_or_else(|| {
            problem(format!(
                "{name} is neither a stage, nor an archive in the folder, nor a known image"
            ))
        })
    }

    fn run(&mut self, command: Command, text: &str) -> Result<(), Problem> {
        let variables = self.declared.clone();
        let scratch = self.scratch;
        // Fails if there is none.
        self.stage()?;
        let Some(mut stage) = self.stages.pop() else {
            return Ok(());
        };
        let root = self.root_of(self.stages.len());
        let done = root.and_then(|root| root.run(&mut stage, scratch, text, (&command.into_words(), &variables)));
        self.stages.push(stage);
        done
    }

    /// Returns the directory for the unpacked files of a stage.
    fn root_of(&mut self, position: usize) -> Result<&mut Root, Problem> {
        Ok(match self.roots.entry(position) {
            std::collections::btree_map::Entry::Occupied(root) => root.into_mut(),
            std::collections::btree_map::Entry::Vacant(place) => place.insert(Root::new(self.scratch)?),
        })
    }

    /// Unpacks a stage or an image, so that files can be copied from it.
    fn sources(&mut self, from: &str) -> Result<Sources, Problem> {
        let root = if let Some(position) = self.position(from) {
            let stage = self.stages[position].clone();
            let root = self.root_of(position)?;
            root.update(&stage)?;
            root.path.clone()
        } else {
            let mut root = Root::new(self.scratch)?;
            root.update(&Stage::of_archive(&self.archive(from)?)?)?;
            root.path
        };
        Ok(Sources {
            root,
            ignored: Ignored::default(),
            name: from.to_owned(),
        })
    }

    fn copy(&mut self, copy: &Copy, text: &str) -> Result<(), Problem> {
        let sources = match &copy.from {
            Some(from) => self.sources(from)?,
            None => self.build.sources.clone(),
        };
        let mut found = Vec::new();
        for word in &copy.sources {
            found.extend(sources.find(word)?);
        }
        let scratch = self.scratch;
        let stage = self.stage()?;
        let owner = match &copy.owner {
            Some(owner) => Some(stage.owner(owner, scratch)?),
            // Only root unpacks an image with its owners.
            None if copy.from.is_some() && nix::unistd::geteuid().is_root() => None,
            None => Some(Owner::default()),
        };
        let target = stage.absolute(&copy.target);
        let is_directory =
            copy.target.ends_with('/') || copy.target == "." || stage.tree.find(&target) == Some(&Entry::Directory);
        if found.len() > 1 && !is_directory {
            return Err(problem(format!(
                "{} files cannot be copied to one; end the target with a slash: {}/",
                found.len(),
                copy.target
            )));
        }
        stage.add_layer(scratch, text, |files| {
            let writer = Copier {
                sources: &sources,
                owner,
                mode: copy.mode,
                is_from_image: copy.from.is_some(),
            };
            for source in &found {
                let inside = is_directory && !source.is_directory;
                let target = if inside {
                    target.join(&source.name)
                } else {
                    target.clone()
                };
                writer.write(source, &target, files)?;
            }
            Ok(())
        })
    }

    /// Packs a folder that has no Containerfile, or one program, with the shared libraries that it needs.
    pub(super) fn pack_program(&mut self, report: &mut dyn FnMut(&str)) -> Result<(), Problem> {
        let build = self.build;
        let context = build.request.context.canonicalize()?;
        let folder = build.request.context.display().to_string();
        let name = context.file_name().map(PathBuf::from).unwrap_or_default();
        let (name, found) = if context.is_file() {
            let found = program::inspect(&context)?;
            (
                name,
                found.ok_or_else(|| problem(format!("{folder} is not a program")))?,
            )
        } else {
            program::find(&build.sources.walk(&context)?, &folder)?
        };
        let path = if context.is_file() {
            context.clone()
        } else {
            context.join(&name)
        };
        if let Program::Script(interpreter) = &found {
            return Err(program::explain_script(&name.display().to_string(), interpreter));
        }
        let mut stage = Stage::empty();
        let mut count = 0;
        stage.add_layer(self.scratch, "libraries of the program", |files| {
            files.directory(Path::new("/tmp"), FileAttributes::of_root(0o1777))?;
            if let Program::Dynamic { loader } = &found {
                count = program::write_libraries(&path, loader, &build.folder, files)?;
            }
            program::write_certificates(files)
        })?;
        report(&format!("{} with {count} shared libraries", name.display()));
        let source = Source {
            is_directory: context.is_dir(),
            name: name.clone(),
            path: context,
        };
        let target = Path::new(PROGRAM_DIRECTORY);
        let place = if source.is_directory {
            target.to_owned()
        } else {
            target.join(&name)
        };
        stage.add_layer(self.scratch, "files of the program", |files| {
            let copier = Copier {
                sources: &build.sources,
                owner: Some(Owner::default()),
                mode: None,
                is_from_image: false,
            };
            copier.write(&source, &place, files)
        })?;
        stage.settings.working_dir = Some(PROGRAM_DIRECTORY.to_owned());
        stage.settings.entrypoint = Some(vec![target.join(&name).display().to_string()]);
        self.stages.push(stage);
        Ok(())
    }
}

/// Applies an instruction that only changes settings.
fn set(stage: &mut Stage, instruction: Instruction) {
    let settings = &mut stage.settings;
    match instruction {
        Instruction::Label(pairs) => settings.labels.get_or_insert_default().extend(pairs),
        Instruction::Entrypoint(command) => {
            settings.entrypoint = Some(command.into_words());
            // The arguments of the base image belong to its program.
            if !stage.has_own_cmd {
                settings.cmd = None;
            }
        }
        Instruction::Cmd(command) => {
            settings.cmd = Some(command.into_words());
            stage.has_own_cmd = true;
        }
        Instruction::Expose(ports) => {
            let with_protocol = |port: String| {
                if port.contains('/') {
                    port
                } else {
                    format!("{port}/tcp")
                }
            };
            let ports = ports.into_iter().map(|port| (with_protocol(port), Mark {}));
            settings.exposed_ports.get_or_insert_default().extend(ports);
        }
        Instruction::Volume(paths) => {
            let paths = paths.into_iter().map(|path| (path, Mark {}));
            settings.volumes.get_or_insert_default().extend(paths);
        }
        Instruction::StopSignal(signal) => settings.stop_signal = Some(signal),
        Instruction::From { .. }
        | Instruction::Copy(_)
        | Instruction::Run(_)
        | Instruction::Env(_)
        | Instruction::Arg { .. }
        | Instruction::Workdir(_)
        | Instruction::User(_)
        | Instruction::Ignored(_) => unreachable!("executed by the builder"),
    }
}

/// Copies files into a layer.
struct Copier<'a> {
    sources: &'a Sources,
    /// Owner of all copies; with `None` each file keeps its own.
    owner: Option<Owner>,
    mode: Option<u32>,
    /// The files keep their capabilities and special permission bits.
    is_from_image: bool,
}

impl Copier<'_> {
    /// Writes a file to `target`, or the content of a directory into it.
    fn write(&self, source: &Source, target: &Path, files: &mut Files<'_>) -> Result<(), Problem> {
        if !source.is_directory {
            return self.write_one(&source.path, target, files);
        }
        let mode = self.mode.unwrap_or(DIRECTORY_MODE);
        files.directory(target, self.owner.unwrap_or_default().with_mode(mode))?;
        for found in self.sources.walk(&source.path)? {
            self.write_one(&found.path, &target.join(&found.below), files)?;
        }
        Ok(())
    }

    fn write_one(&self, path: &Path, target: &Path, files: &mut Files<'_>) -> Result<(), Problem> {
        let metadata = std::fs::symlink_metadata(path).map_err(|error| unreadable(path, &error))?;
        if metadata.is_dir() {
            return files.directory(target, self.attributes(path, &metadata));
        }
        if metadata.is_symlink() {
            return files.symbolic_link(target, &std::fs::read_link(path)?);
        }
        // Sockets and devices have no content.
        if !metadata.is_file() {
            return Ok(());
        }
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        files.file(target, self.attributes(path, &metadata), metadata.len(), file)
    }

    fn attributes(&self, path: &Path, metadata: &Metadata) -> FileAttributes {
        let (mask, capabilities) = if self.is_from_image {
            (IMAGE_MODE_MASK, FileCapabilities::of_file(path))
        } else {
            (MODE_MASK, None)
        };
        FileAttributes {
            mode: self.mode.unwrap_or(metadata.mode() & mask),
            user: self.owner.map_or(u64::from(metadata.uid()), |owner| owner.user),
            group: self.owner.map_or(u64::from(metadata.gid()), |owner| owner.group),
            capabilities,
        }
    }
}
