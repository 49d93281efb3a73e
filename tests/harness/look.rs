//! Reads a cluster's state like a script: the command line's JSON and tables, and the processes' files.
//!
//! These helpers only read and report errors. Tests make the decisions.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::{
    cluster::Cluster,
    wait::{poll_until, wait_until},
};

/// Timeout for anything that normally takes seconds. Long, because test machines are small and busy.
pub const PATIENCE: Duration = Duration::from_secs(90);

impl Cluster {
    /// Runs a command with `-o json` and parses its output.
    pub async fn json(&self, arguments: &[&str]) -> Result<Value> {
        let arguments = [arguments, &["-o", "json"]].concat();
        let text = self.ok(&arguments).await?;
        serde_json::from_str(&text).with_context(|| format!("`trireme {}` printed no JSON", arguments.join(" ")))
    }

    /// Returns the items of `get TYPE -o json`.
    pub async fn items(&self, arguments: &[&str]) -> Result<Vec<Value>> {
        let list = self.json(&[&["get"], arguments].concat()).await?;
        let items = list.get("items").and_then(Value::as_array);
        Ok(items.context("a list has items")?.clone())
    }

    /// Applies a manifest. It must be accepted.
    pub async fn apply(&self, manifest: &str) -> Result<String> {
        let output = self.run_with_input(&["apply", "-f", "-"], manifest).await?;
        ensure!(output.code == 0, "the manifest was refused:\n{}", output.stderr);
        Ok(output.stdout)
    }

    /// Waits until `holds` is true for an object. Returns the object.
    ///
    /// # Errors
    /// Fails after a timeout, with the object's last state.
    pub async fn until(&self, what: &str, arguments: &[&str], holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let get = [&["get"], arguments].concat();
        poll_until(what, PATIENCE, || async {
            let object = self.json(&get).await?;
            ensure!(holds(&object), "{object:#}");
            Ok(Some(object))
        })
        .await
    }

    /// Repeats a command until it prints all `words`. Returns its output.
    pub async fn until_printed(&self, arguments: &[&str], words: &[&str]) -> Result<String> {
        let what = format!("`trireme {}` to print {words:?}", arguments.join(" "));
        poll_until(&what, PATIENCE, || async {
            let output = self.ok(arguments).await?;
            ensure!(words.iter().all(|word| output.contains(word)), "{output}");
            Ok(Some(output))
        })
        .await
    }

    /// Returns the process id of a server or agent.
    pub fn process_id(&self, name: &str) -> Result<i32> {
        let path = self.data_dir().join("run").join(format!("{name}.json"));
        let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
        let record: Value = serde_json::from_str(&text)?;
        let pid = record
            .get("pid")
            .and_then(Value::as_i64)
            .context("a record has a pid")?;
        Ok(i32::try_from(pid)?)
    }

    /// Ends a server or agent with a signal, and waits until it has exited.
    pub async fn end_process(&self, name: &str, signal: Signal) -> Result<()> {
        let pid = self.process_id(name)?;
        ensure!(self.owns_process(pid), "process {pid} is not one of this cluster's");
        kill(Pid::from_raw(pid), signal).with_context(|| format!("sending {signal} to {name}"))?;
        wait_until(&format!("{name} to exit"), PATIENCE, || async { Ok(!runs(pid)) }).await
    }

    /// Returns an agent's data directory.
    pub fn agent_dir(&self, name: &str) -> PathBuf {
        self.data_dir().join("agents").join(name)
    }

    /// Returns a server's data directory.
    pub fn server_dir(&self, name: &str) -> PathBuf {
        self.data_dir().join("servers").join(name)
    }

    /// Adds the ends of all logs to an error.
    pub fn with_logs<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| anyhow::anyhow!("{error:?}\n{}", self.logs_tail()))
    }
}

/// Returns true if a process is running. A zombie counts only while it has other threads, which hold its ports and locks.
pub fn runs(pid: i32) -> bool {
    /// Number of fields between the state and the number of threads; see proc(5).
    const FIELDS_BETWEEN: usize = 16;
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else {
        return false;
    };
    // The program's name can contain any character, so find the state after its end.
    let mut fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    let has_ended = matches!(fields.next(), None | Some("Z" | "X"));
    !has_ended || !matches!(fields.nth(FIELDS_BETWEEN), None | Some("0" | "1"))
}

/// Parses a table of the command line. Returns the cells of each row by heading.
pub fn rows(table: &str) -> Vec<BTreeMap<String, String>> {
    let split = |line: &str| -> Vec<String> {
        let cells = line.split("   ").map(str::trim).filter(|cell| !cell.is_empty());
        cells.map(str::to_owned).collect()
    };
    let mut lines = table.lines();
    let headings = lines.next().map(split).unwrap_or_default();
    lines
        .map(|line| headings.iter().cloned().zip(split(line)).collect())
        .collect()
}

/// Returns the string at a JSON pointer, or an empty one.
pub fn text<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the number at a JSON pointer, or 0, because Kubernetes omits zeros.
pub fn number(value: &Value, pointer: &str) -> i64 {
    value.pointer(pointer).and_then(Value::as_i64).unwrap_or(0)
}

/// Returns the status of a condition, or an empty string.
pub fn condition<'v>(object: &'v Value, kind: &str) -> &'v str {
    let conditions = object.pointer("/status/conditions").and_then(Value::as_array);
    let found = conditions
        .into_iter()
        .flatten()
        .find(|condition| text(condition, "/type") == kind);
    found.map_or("", |condition| text(condition, "/status"))
}
