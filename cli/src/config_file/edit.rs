//! Changes settings in the text of the configuration file, and keeps its comments.

use std::ops::Range;

use serde_json::json;
use trireme_cli_runtime::daemon::Daemon;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_proto::yaml;

use super::{ConfigFile, Settings};

/// First lines of a new file.
const HEADING: &str =
    "# Settings of Trireme on this machine. The keys are the flags of `trireme server` and `trireme agent`.
# After a change, run `trireme config check`, and reload or restart the service as it says.
";

/// Sets some settings of a daemon. All others, and the comments, stay.
pub(crate) fn set(text: &str, daemon: Daemon, wanted: &Settings) -> Result<String, Failure> {
    let before = ConfigFile::parse(text)?;
    let mut after = before.clone();
    let section = after.section_mut(daemon).get_or_insert_default();
    section.extend(wanted.clone());
    if after == before {
        return Ok(text.to_owned());
    }
    let text = if text.trim().is_empty() { HEADING } else { text };
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    if find(&lines, daemon).is_none() {
        lines.push(format!("{}:", daemon.name()));
    }
    let old = before.section(daemon);
    for (key, value) in wanted {
        if old.and_then(|old| old.get(key)) == Some(value) {
            continue;
        }
        let section = find(&lines, daemon).unwrap_or(0..lines.len());
        let first = lines[section.clone()].iter().skip(1).find(|line| is_content(line));
        let indent = first.map_or(2, |line| indent_of(line));
        let entry = yaml::to_string(&json!({key: value}));
        let entry = entry.lines().map(|line| format!("{}{line}", " ".repeat(indent)));
        let place = entry_of(&lines, &section, indent, key).unwrap_or(section.end..section.end);
        lines.splice(place, entry);
    }
    let text = lines.join("\n") + "\n";
    if ConfigFile::parse(&text).as_ref() == Ok(&after) {
        return Ok(text);
    }
    // Flow style, for example.
    let settings = yaml::to_string(&json!({daemon.name(): wanted}));
    Err(Failure::new(
        Exit::Invalid,
        "the configuration file is written in a way that only people can change",
    )
    .help(format!("set this in it, and run the command again:\n{settings}")))
}

/// Removes the section of a daemon. Returns `None` if nothing is left.
pub(crate) fn remove(text: &str, daemon: Daemon) -> Result<Option<String>, Failure> {
    let mut after = ConfigFile::parse(text)?;
    *after.section_mut(daemon) = None;
    if after == ConfigFile::default() {
        return Ok(None);
    }
    let mut lines: Vec<&str> = text.lines().collect();
    if let Some(section) = find(&lines, daemon) {
        lines.drain(section);
    }
    let text = lines.join("\n") + "\n";
    if ConfigFile::parse(&text).as_ref() == Ok(&after) {
        return Ok(Some(text));
    }
    Err(Failure::new(
        Exit::Invalid,
        "the configuration file is written in a way that only people can change",
    )
    .help(format!(
        "remove the section `{}` from it, and run the command again",
        daemon.name()
    )))
}

/// Returns the lines of a section, from its name to its last setting.
fn find(lines: &[impl AsRef<str>], daemon: Daemon) -> Option<Range<usize>> {
    let is_name = |line: &str| {
        let rest = line.strip_prefix(daemon.name()).and_then(|rest| rest.strip_prefix(':'));
        rest.is_some_and(|rest| !is_content(rest))
    };
    let start = lines.iter().position(|line| is_name(line.as_ref()))?;
    let below = lines[start + 1..].iter().map(AsRef::as_ref);
    let below = below.take_while(|line| !is_content(line) || indent_of(line) > 0);
    let last = below.enumerate().filter(|(_, line)| indent_of(line) > 0).last();
    Some(start..last.map_or(start + 1, |(number, _)| start + number + 2))
}

/// Returns the lines of one setting.
fn entry_of(lines: &[String], section: &Range<usize>, indent: usize, key: &str) -> Option<Range<usize>> {
    let is_key = |line: &String| {
        let rest = line.get(indent..).and_then(|line| line.strip_prefix(key));
        indent_of(line) == indent && rest.is_some_and(|rest| rest.starts_with(':'))
    };
    let start = section.clone().skip(1).find(|number| is_key(&lines[*number]))?;
    let belongs = |line: &str| indent_of(line) > indent || (indent_of(line) == indent && line.trim().starts_with("- "));
    let end = (start + 1..section.end).find(|number| !belongs(&lines[*number]));
    Some(start..end.unwrap_or(section.end))
}

fn indent_of(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Returns false for empty lines and comments.
fn is_content(line: &str) -> bool {
    let line = line.trim();
    !line.is_empty() && !line.starts_with('#')
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;
    use serde_json::Value;

    use super::*;

    const FILE: &str = "# Ours.
agent:
  join:
  - a:1
  - b:1
  # The rack.
  label: rack=7

# Since March.
server: # the first
    name: oar-1 # settled
    tls-san:
    - x
";

    fn settings(value: &Value) -> Settings {
        value.as_object().unwrap().clone()
    }

    #[test]
    fn comments_stay() {
        let text = set(FILE, Daemon::Agent, &settings(&json!({"join": ["c:1"], "max-pods": 9}))).unwrap();
        let text = set(
            &text,
            Daemon::Server,
            &settings(&json!({"name": "oar-1", "tls-san": ["z"]})),
        )
        .unwrap();
        expect![[r#"
            # Ours.
            agent:
              join:
              - c:1
              # The rack.
              label: rack=7
              max-pods: 9

            # Since March.
            server: # the first
                name: oar-1 # settled
                tls-san:
                - z
        "#]]
        .assert_eq(&text);
        assert_eq!(
            set(&text, Daemon::Agent, &settings(&json!({"max-pods": 9}))).unwrap(),
            text
        );
    }

    #[test]
    fn a_new_file_is_made() {
        let text = set("", Daemon::Server, &settings(&json!({"name": "no", "join": []}))).unwrap();
        let text = set(&text, Daemon::Agent, &Settings::new()).unwrap();
        let file = ConfigFile::parse(&text).unwrap();
        assert_eq!(
            file.section(Daemon::Server),
            json!({"name": "no", "join": []}).as_object()
        );
        assert_eq!(file.section(Daemon::Agent), Some(&Settings::new()));
        assert!(text.starts_with("# Settings"), "{text}");
    }

    #[test]
    fn a_section_is_removed() {
        let without = remove(FILE, Daemon::Agent).unwrap().unwrap();
        assert!(without.starts_with("# Ours.\n\n# Since March.\nserver:"), "{without}");
        assert_eq!(remove(&without, Daemon::Server), Ok(None));
        let without = remove(FILE, Daemon::Server).unwrap().unwrap();
        assert!(without.ends_with("label: rack=7\n\n# Since March.\n"), "{without}");
    }

    #[test]
    fn other_styles_are_left_to_people() {
        let failure = set("{server: {name: a}}", Daemon::Server, &settings(&json!({"name": "b"}))).unwrap_err();
        assert!(failure.help.ends_with("server:\n  name: b\n"), "{}", failure.help);
        assert!(remove("{server: {name: a}, agent: {}}", Daemon::Server).is_err());
    }
}
