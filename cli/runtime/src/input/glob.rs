//! Finds files by patterns such as `manifests/*.yaml`, which the shell has not replaced.

use std::path::{Component, Path, PathBuf};

/// Returns true if a path has characters of a pattern.
pub(crate) fn is_pattern(path: &Path) -> bool {
    path.to_string_lossy().contains(['*', '?', '['])
}

/// Returns the files that a pattern fits, sorted.
pub(crate) fn expand(pattern: &Path) -> Vec<PathBuf> {
    let mut found = vec![PathBuf::new()];
    for part in pattern.components() {
        let name = match part {
            Component::Normal(name) if is_pattern(Path::new(name)) => name.to_string_lossy(),
            other => {
                found.iter_mut().for_each(|path| path.push(other));
                found.retain(|path| path.exists());
                continue;
            }
        };
        let mut next = Vec::new();
        for folder in found {
            let place = if folder.as_os_str().is_empty() {
                Path::new(".")
            } else {
                &folder
            };
            let entries = std::fs::read_dir(place).into_iter().flatten().flatten();
            let names = entries.map(|entry| entry.file_name());
            next.extend(
                names
                    .filter(|entry| fits(&name, &entry.to_string_lossy()))
                    .map(|entry| folder.join(entry)),
            );
        }
        next.sort();
        found = next;
    }
    found
}

/// Returns true if a pattern fits a whole name. `*` stands for any characters, `?` for one, and `[a-c]` for one of some.
fn fits(pattern: &str, name: &str) -> bool {
    let mut characters = name.chars();
    let Some(first) = pattern.chars().next() else {
        return name.is_empty();
    };
    let rest = &pattern[first.len_utf8()..];
    match first {
        '*' => name
            .char_indices()
            .map(|(position, _)| position)
            .chain([name.len()])
            .any(|position| fits(rest, &name[position..])),
        '?' => characters.next().is_some() && fits(rest, characters.as_str()),
        '[' if rest.contains(']') => {
            let (set, rest) = rest.split_once(']').unwrap_or((rest, ""));
            let (set, excludes) = set.strip_prefix('^').map_or((set, false), |set| (set, true));
            let set: Vec<char> = set.chars().collect();
            let is_in_set = |character: char| {
                let ranges = set.windows(3).filter(|range| range[1] == '-');
                set.contains(&character)
                    || ranges
                        .into_iter()
                        .any(|range| (range[0]..=range[2]).contains(&character))
            };
            let character = characters.next();
            character.is_some_and(|character| is_in_set(character) != excludes) && fits(rest, characters.as_str())
        }
        exact => characters.next() == Some(exact) && fits(rest, characters.as_str()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn patterns_fit_names() {
        for (pattern, name, expected) in [
            ("*.yaml", "a.yaml", true),
            ("*.yaml", "a.yml", false),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("[a-c]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("*a*b*", "xaxbx", true),
            ("", "a", false),
        ] {
            assert_eq!(fits(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn files_are_found_in_order() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["one/b.json", "one/a.json", "two/c.json", "two/c.txt"] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let found = expand(&folder.path().join("*/*.json"));
        let names: Vec<_> = found
            .iter()
            .map(|path| path.strip_prefix(folder.path()).unwrap())
            .collect();
        assert_eq!(names, ["one/a.json", "one/b.json", "two/c.json"].map(Path::new));
        assert!(expand(&folder.path().join("none/*")).is_empty());
    }
}
