//! Runs stock `kubectl`: the one in PATH, and Debian's older one.

use std::{
    path::{Path, PathBuf},
    process::{Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::{io::AsyncWriteExt, process::Command};
use trireme_tests::harness::{self, Cluster, poll_until, wait_until};

use crate::compat::{
    expectation::expect,
    needed::{ended, kept, run, unless_missing},
};

/// Timeout of a command.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(120);

/// Editor for `kubectl edit`: replaces one word in the file.
const EDITOR: &str = "sed -i s/before-edit/after-edit/";

/// Debian package with an older `kubectl`.
const PACKAGE: &str = "kubernetes-client";

/// Minor version for `trireme`, which has the output of the latest `kubectl`.
const TRIREME: u32 = u32::MAX;

/// Functions for lines of shell scripts. `first_line kubectl ...` ends a command as soon as it has printed a line; with `ERRORS=1`,
/// also on standard error. `interrupted kubectl ...` interrupts a command in the background once it has printed a line, until it
/// ends: such a command begins with the signal ignored. `env` runs the program itself, not the function.
const FUNCTIONS: &str = r#"
set -o pipefail
kubectl() { command "$PROGRAM" "$@"; }
trireme() { command "$PROGRAM" "$@"; }
first_line() { exec 3< <(exec "$PROGRAM" "${@:2}" 2>&"${ERRORS:-2}"); head -n 1 <&3; kill $!; }
interrupted() {
    mkfifo "$HOME/pipe"
    env "$PROGRAM" "${@:2}" >"$HOME/pipe" &
    exec 3<"$HOME/pipe"; rm "$HOME/pipe"
    read -r line <&3
    echo "$line"
    while kill -INT $!; do sleep 0.1; done 2>/dev/null
    wait $!
}
"#;

/// `kubectl` with the administrator's credentials and its own home directory.
pub(crate) struct Kubectl {
    program: PathBuf,
    /// Minor version. The output differs between versions.
    minor: u32,
    kubeconfig: PathBuf,
    home: tempfile::TempDir,
}

/// Result of a command.
pub(crate) struct Ended {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    fn of(output: &Output) -> Self {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            code: output.status.code().unwrap_or(-1),
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }
}

impl Kubectl {
    /// Returns all available versions, configured for a cluster.
    ///
    /// # Errors
    /// Fails if a required version is not available, or its cache directory cannot be created.
    pub(crate) async fn all(cluster: &Cluster) -> Result<Vec<Self>> {
        let stock = Self::new(cluster, PathBuf::from("kubectl")).await;
        let debian = async { Self::new(cluster, debian().await?).await };
        Ok([
            unless_missing("a kubectl on the path", stock),
            unless_missing("Debian's kubectl", debian.await),
        ]
        .into_iter()
        .flatten()
        .collect())
    }

    /// Returns `trireme`, which has the commands of `kubectl`.
    ///
    /// # Errors
    /// Fails if its home directory cannot be created.
    pub(crate) fn trireme(cluster: &Cluster) -> Result<Self> {
        Ok(Self {
            program: cluster.command().as_std().get_program().into(),
            minor: TRIREME,
            kubeconfig: cluster.kubeconfig(),
            home: tempfile::tempdir()?,
        })
    }

    async fn new(cluster: &Cluster, program: PathBuf) -> Result<Self> {
        let version = run(Command::new(&program).args(["version", "--client", "-o", "json"])).await?;
        let version: Value = serde_json::from_str(&version)?;
        let minor = version["clientVersion"]["minor"].as_str().context("a minor version")?;
        Ok(Self {
            program,
            minor: minor.trim_end_matches('+').parse()?,
            kubeconfig: cluster.kubeconfig(),
            home: tempfile::tempdir()?,
        })
    }

    /// Returns the version, for messages.
    pub(crate) fn version(&self) -> String {
        format!("kubectl 1.{}", self.minor)
    }

    /// Returns the minor version.
    pub(crate) fn minor(&self) -> u32 {
        self.minor
    }

    /// Returns true if the minor version is at least this.
    pub(crate) fn is_since(&self, minor: u32) -> bool {
        self.minor >= minor
    }

    /// Returns true for `trireme`, whose descriptions have words of their own.
    pub(crate) fn is_trireme(&self) -> bool {
        self.minor == TRIREME
    }

    /// Returns the expected output, which differs since a version.
    pub(crate) fn words<'w>(&self, before: &'w str, minor: u32, since: &'w str) -> &'w str {
        if self.is_since(minor) { since } else { before }
    }

    /// Returns a command that was not started. Single quotes keep words together.
    pub(crate) fn command(&self, command: &str) -> Command {
        let mut process = Command::new(&self.program);
        process
            .args(words(command))
            .env("KUBECONFIG", &self.kubeconfig)
            .env("HOME", self.home.path())
            .env("KUBECTL_EXTERNAL_DIFF", "diff -u")
            .env("KUBE_EDITOR", EDITOR);
        process
    }

    /// Runs a command. Single quotes keep words together.
    pub(crate) async fn run(&self, command: &str, input: &str) -> Result<Ended> {
        let mut child = self
            .command(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("running {}", self.program.display()))?;
        let mut stdin = child.stdin.take().context("standard input was asked for")?;
        // Most commands do not read their input.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        let output = tokio::time::timeout(PATIENCE, child.wait_with_output())
            .await
            .with_context(|| format!("kubectl {command} does not end"))??;
        Ok(Ended::of(&output))
    }

    /// Runs a line of a shell script in a folder. `kubectl` is this program there, with this configuration file.
    pub(crate) async fn shell(&self, line: &str, kubeconfig: &Path, folder: &Path) -> Result<Ended> {
        let script = format!("{FUNCTIONS}{line}");
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &script])
            .current_dir(folder)
            .env("PROGRAM", &self.program)
            .env("KUBECONFIG", kubeconfig)
            .env("KUBE_EDITOR", "true")
            .env("TRIREME_CONFIG", "")
            .env("HOME", self.home.path());
        let output = ended(&mut shell, PATIENCE).await?;
        Ok(Ended::of(&output))
    }

    /// Copies the configuration file, for commands that change it.
    pub(crate) fn copy_config(&self, path: &Path) -> Result<()> {
        std::fs::copy(&self.kubeconfig, path)?;
        Ok(())
    }

    /// Runs a command that must succeed. Returns its output.
    pub(crate) async fn ok(&self, command: &str) -> Result<String> {
        self.ok_with(command, "").await
    }

    /// Runs a command with standard input. It must succeed. Returns its output.
    pub(crate) async fn ok_with(&self, command: &str, input: &str) -> Result<String> {
        let Ended { code, stdout, stderr } = self.run(command, input).await?;
        ensure!(code == 0, "kubectl {command} ended with {code}:\n{stdout}{stderr}");
        Ok(stdout)
    }

    /// Runs a command that must succeed with this output.
    pub(crate) async fn says(&self, command: &str, expected: &str) -> Result<()> {
        let stdout = self.ok(command).await?;
        if self.is_trireme() && command.starts_with("describe ") {
            // Descriptions by `kubectl` have another layout.
            ensure!(stdout.starts_with("Name:"), "trireme {command}: {stdout}");
            return Ok(());
        }
        expect(&stdout, expected).with_context(|| format!("kubectl {command}"))
    }

    /// Repeats a command until it succeeds with this output. For results that a controller or an agent makes later.
    pub(crate) async fn says_soon(&self, command: &str, expected: &str) -> Result<()> {
        wait_until(command, harness::PATIENCE, || async {
            self.says(command, expected).await.map(|()| true)
        })
        .await
    }

    /// Repeats a command until it succeeds and its output contains a text. Returns the output.
    pub(crate) async fn shows_soon(&self, command: &str, text: &str) -> Result<String> {
        poll_until(command, harness::PATIENCE, || async {
            let output = self.ok(command).await?;
            ensure!(output.contains(text), "{text:?} is not in: {output}");
            Ok(Some(output))
        })
        .await
    }

    /// Runs a command that must fail with this error.
    pub(crate) async fn fails(&self, command: &str, code: i32, expected: &str) -> Result<()> {
        let ended = self.run(command, "").await?;
        ensure!(
            ended.code == code,
            "kubectl {command} ended with {}:\n{}",
            ended.code,
            ended.stderr
        );
        // `trireme` also tells what to do.
        let lines = ended.stderr.lines().filter(|line| !line.starts_with("help: "));
        expect(&lines.collect::<Vec<_>>().join("\n"), expected).with_context(|| format!("kubectl {command}"))
    }
}

/// Downloads and unpacks Debian's `kubectl` without installing it.
async fn debian() -> Result<PathBuf> {
    let folder = kept(&format!("debian-{PACKAGE}"), |folder| async move {
        let mut download = Command::new("apt-get");
        download.args(["download", "--quiet", PACKAGE]).current_dir(&folder);
        if run(&mut download).await.is_err() {
            // A new machine has no package lists.
            run(Command::new("apt-get").args(["update", "--quiet"])).await?;
            run(&mut download).await?;
        }
        let packages = std::fs::read_dir(&folder)?.collect::<std::io::Result<Vec<_>>>()?;
        let package = packages.first().context("apt-get downloads a package")?.path();
        run(Command::new("dpkg").arg("-x").arg(package).arg(&folder)).await?;
        Ok(())
    })
    .await?;
    Ok(folder.join("usr/bin/kubectl"))
}

/// Splits a command into words. Single quotes keep words together.
fn words(command: &str) -> Vec<String> {
    let mut all = Vec::new();
    for (index, part) in command.split('\'').enumerate() {
        if index % 2 == 0 {
            all.extend(part.split_whitespace().map(str::to_owned));
        } else {
            all.push(part.to_owned());
        }
    }
    all
}

#[test]
fn quotes_keep_words_together() {
    assert_eq!(
        words("patch cm a -p '{\"a\": 1}' -n x"),
        ["patch", "cm", "a", "-p", "{\"a\": 1}", "-n", "x"]
    );
}
