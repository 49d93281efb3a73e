//! Reads variables from files that init containers have written: lines such as `NAME='value'`, a subset of the shell's syntax.

use std::collections::BTreeMap;

/// Variables of a container that come from files, by volume, path and key. An error says why a file cannot be read.
pub type EnvFiles = BTreeMap<(String, String, String), Result<Lookup, String>>;

/// Value of a variable, if the file has it. An error describes the file's invalid syntax.
pub type Lookup = Result<Option<String>, String>;

/// Returns the value of a variable, as in Kubernetes. Only its first assignment counts.
pub fn find(text: &str, key: &str) -> Lookup {
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        let invalid = |why: &str| format!("invalid environment variable format at line {number}: {why}");
        let line = line.trim_start_matches(BLANK);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, rest) = line.split_once('=').ok_or_else(|| invalid("missing '='"))?;
        if name.trim_end_matches(BLANK).is_empty() {
            return Err(invalid("empty variable name"));
        }
        if name.ends_with(BLANK) {
            return Err(invalid("whitespace before '=' is not allowed"));
        }
        let value = if rest.starts_with(BLANK) {
            if !is_comment(rest) {
                return Err(invalid("unexpected content after whitespace following '='"));
            }
            String::new()
        } else {
            let start = rest.strip_prefix('\'');
            let start = start.ok_or_else(|| invalid("value must be enclosed in single quotes"))?;
            let (value, after) = quoted(start, &mut lines).ok_or_else(|| invalid("unclosed single quote"))?;
            if !after.is_empty() && !is_comment(after) {
                return Err(invalid("unexpected content after closing quote"));
            }
            value
        };
        if name == key {
            return Ok(Some(value));
        }
    }
    Ok(None)
}

const BLANK: [char; 2] = [' ', '\t'];

/// Returns true for blanks with nothing or a comment after them.
fn is_comment(text: &str) -> bool {
    let rest = text.trim_start_matches(BLANK);
    rest.len() < text.len() && (rest.is_empty() || rest.starts_with('#'))
}

/// Returns the text up to the closing quote, which can be on a later line, and the rest of that line.
fn quoted<'a>(start: &'a str, lines: &mut impl Iterator<Item = (&'a str, i32)>) -> Option<(String, &'a str)> {
    let mut value = String::new();
    let mut line = start;
    loop {
        if let Some((last, after)) = line.split_once('\'') {
            value.push_str(last);
            return Some((value, after));
        }
        value.push_str(line);
        value.push('\n');
        line = lines.next()?.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_what_a_shell_would_read() {
        let text = "# made by init\n\n  A='one'\nB='two\nlines' # comment\nC=\t\nA='again'\nD='$(A) \\n'\n";
        for (key, expected) in [
            ("A", Some("one")),
            ("B", Some("two\nlines")),
            ("C", Some("")),
            ("D", Some("$(A) \\n")),
            ("E", None),
        ] {
            assert_eq!(find(text, key).unwrap().as_deref(), expected, "{key}");
        }
    }

    #[test]
    fn other_syntax_is_refused() {
        for (text, why) in [
            ("A", "line 1: missing '='"),
            ("\n='x'", "line 2: empty variable name"),
            ("A ='x'", "whitespace before '='"),
            ("A= 'x'", "after whitespace following '='"),
            ("A=x", "enclosed in single quotes"),
            ("A='x'y", "after closing quote"),
            ("A='x'#y", "after closing quote"),
            ("A='x\n", "unclosed single quote"),
        ] {
            let error = find(text, "Z").unwrap_err();
            assert!(error.contains(why), "{text:?}: {error}");
        }
    }
}
