//! Patterns with `*`, `?`, `[...]` and `**` in names of files, and the patterns of ignored files.

use std::path::Path;

/// Names of files with patterns of what a build leaves out.
pub(super) const IGNORE_FILES: [&str; 2] = [".containerignore", ".dockerignore"];

/// Returns true if `text` has a character with a special meaning.
pub(super) fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// Matches one name, which has no slash.
pub(super) fn matches_name(pattern: &str, name: &str) -> bool {
    let mut patterns = pattern.chars();
    let Some(first) = patterns.next() else {
        return name.is_empty();
    };
    let rest = patterns.as_str();
    let mut names = name.chars();
    match first {
        '*' => {
            let mut ends = name.char_indices().map(|(at, _)| at).chain([name.len()]);
            ends.any(|at| matches_name(rest, &name[at..]))
        }
        '?' => names.next().is_some() && matches_name(rest, names.as_str()),
        '[' => match (rest.split_once(']'), names.next()) {
            (Some((set, rest)), Some(character)) => is_in(set, character) && matches_name(rest, names.as_str()),
            _ => false,
        },
        '\\' => {
            let escaped = patterns.next();
            escaped.is_some() && names.next() == escaped && matches_name(patterns.as_str(), names.as_str())
        }
        _ => names.next() == Some(first) && matches_name(rest, names.as_str()),
    }
}

/// Returns true if the character is in a set such as `a-z_` or `^0-9`.
fn is_in(set: &str, character: char) -> bool {
    let (set, is_negated) = set.strip_prefix(['^', '!']).map_or((set, false), |set| (set, true));
    let characters: Vec<char> = set.chars().collect();
    let mut found = false;
    let mut rest = characters.as_slice();
    while let [first, after @ ..] = rest {
        rest = match after {
            ['-', last, after @ ..] => {
                found |= (*first..=*last).contains(&character);
                after
            }
            _ => {
                found |= *first == character;
                after
            }
        };
    }
    found != is_negated
}

fn matches_parts(pattern: &[&str], path: &[&str]) -> bool {
    match (pattern, path) {
        ([], []) => true,
        (["**", rest @ ..], _) => (0..=path.len()).any(|skipped| matches_parts(rest, &path[skipped..])),
        ([first, rest @ ..], [name, names @ ..]) => matches_name(first, name) && matches_parts(rest, names),
        _ => false,
    }
}

/// Patterns of files that a build leaves out, as in a `.dockerignore` file.
#[derive(Clone, Debug, Default)]
pub(super) struct Ignored {
    /// Patterns in order. `true` for one that takes files in again.
    patterns: Vec<(Vec<String>, bool)>,
}

impl Ignored {
    pub(super) fn parse(text: &str) -> Self {
        let lines = text.lines().map(str::trim);
        let patterns = lines
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(|line| {
                let (pattern, is_exception) = line.strip_prefix('!').map_or((line, false), |rest| (rest, true));
                let parts = pattern.split('/').filter(|part| !part.is_empty() && *part != ".");
                (parts.map(str::to_owned).collect(), is_exception)
            });
        Self {
            patterns: patterns.collect(),
        }
    }

    /// Returns true if a path relative to the folder is left out. A pattern for a directory matches all files in it. The last
    /// pattern that matches decides.
    pub(super) fn has(&self, path: &Path) -> bool {
        let path = path.to_string_lossy();
        let parts: Vec<&str> = path.split('/').collect();
        let decisive = self.patterns.iter().rev().find(|(pattern, _)| {
            let pattern: Vec<&str> = pattern.iter().map(String::as_str).collect();
            !pattern.is_empty() && (1..=parts.len()).any(|length| matches_parts(&pattern, &parts[..length]))
        });
        decisive.is_some_and(|(_, is_exception)| !is_exception)
    }

    /// Returns true if some files of a directory that is left out can be taken in again.
    pub(super) fn has_exceptions(&self) -> bool {
        self.patterns.iter().any(|(_, is_exception)| *is_exception)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match() {
        for (pattern, name, expected) in [
            ("*.rs", "a.rs", true),
            ("*.rs", "a.rss", false),
            ("a*b*c", "axxbyyc", true),
            ("?", "ä", true),
            ("?", "", false),
            ("[a-c]1", "b1", true),
            ("[^a-c]1", "b1", false),
            ("[a", "a", false),
            ("\\*", "*", true),
            ("\\*", "x", false),
            ("", "", true),
        ] {
            assert_eq!(matches_name(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn ignored_files_are_left_out() {
        let ignored = Ignored::parse("# build\n/target\n**/*.log\n*.md\n!README.md\n.git\n");
        for (path, expected) in [
            ("target", true),
            ("target/debug/x", true),
            ("src/target", false),
            ("a.log", true),
            ("a/b/c.log", true),
            ("x.md", true),
            ("README.md", false),
            ("docs/x.md", false),
            ("src/main.rs", false),
        ] {
            assert_eq!(ignored.has(Path::new(path)), expected, "{path}");
        }
        assert!(ignored.has_exceptions() && !Ignored::default().has(Path::new("x")));
    }
}
