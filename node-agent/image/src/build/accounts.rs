//! Users and groups of an image, in `/etc/passwd` and `/etc/group`.

use super::problem::{Problem, problem};
use super::stage::{Files, Stage};
use crate::layer::FileAttributes;
use std::path::Path;

const PASSWD: &str = "/etc/passwd";
const GROUP: &str = "/etc/group";
/// Ids of system users, as Debian gives them: from the last one down.
const SYSTEM_IDS: std::ops::RangeInclusive<u64> = 100..=999;
/// Users and groups that every Debian system has, as far as services use them.
pub(super) const DEBIAN_PASSWD: &str = "root:x:0:0:root:/root:/bin/sh
www-data:x:33:33:www-data:/var/www:/usr/sbin/nologin
nobody:x:65534:65534:nobody:/nonexistent:/usr/sbin/nologin
";
pub(super) const DEBIAN_GROUP: &str = "root:x:0:
tty:x:5:
www-data:x:33:
nogroup:x:65534:
";

/// A user and a group, by id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) user: u64,
    pub(super) group: u64,
}

impl Owner {
    /// Returns the attributes of a file of this owner.
    pub(super) fn with_mode(self, mode: u32) -> FileAttributes {
        FileAttributes {
            user: self.user,
            group: self.group,
            ..FileAttributes::of_root(mode)
        }
    }
}

/// Content of both files.
#[derive(Clone, Debug, Default)]
pub(super) struct Accounts {
    passwd: String,
    group: String,
}

/// Returns the fields of the line that begins with `name`.
fn line_of<'a>(file: &'a str, name: &str) -> Option<Vec<&'a str>> {
    lines(file).find(|fields| fields.first() == Some(&name))
}

fn lines(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().map(|line| line.split(':').collect())
}

fn id_in(fields: &[&str], position: usize) -> Option<u64> {
    fields.get(position)?.parse().ok()
}

impl Accounts {
    pub(super) fn read(stage: &Stage) -> Result<Self, Problem> {
        let read = |path: &str| -> Result<String, Problem> {
            let content = stage.read(Path::new(path))?.unwrap_or_default();
            Ok(String::from_utf8_lossy(&content).into_owned())
        };
        Ok(Self {
            passwd: read(PASSWD)?,
            group: read(GROUP)?,
        })
    }

    /// Returns the ids of `user[:group]`. A number without a group is also the group, as in `COPY --chown`.
    pub(super) fn find(&self, text: &str) -> Option<Owner> {
        let (user, group) = text
            .split_once(':')
            .map_or((text, None), |(user, group)| (user, Some(group)));
        let (user, own_group) = if let Ok(id) = user.parse() {
            (id, id)
        } else {
            let fields = line_of(&self.passwd, user)?;
            (id_in(&fields, 2)?, id_in(&fields, 3)?)
        };
        let group = match group {
            None => own_group,
            Some(group) => match group.parse() {
                Ok(id) => id,
                Err(_) => id_in(&line_of(&self.group, group)?, 2)?,
            },
        };
        Some(Owner { user, group })
    }

    /// Returns the ids with which `USER` runs a process. A number gets the group of its account, or else root's, as in containerd.
    pub(super) fn find_for_process(&self, text: &str) -> Option<Owner> {
        let Ok(user) = text.parse() else { return self.find(text) };
        let group = self.account(user).and_then(|fields| id_in(&fields, 3)).unwrap_or(0);
        Some(Owner { user, group })
    }

    fn account(&self, user: u64) -> Option<Vec<&str>> {
        lines(&self.passwd).find(|fields| id_in(fields, 2) == Some(user))
    }

    /// Returns the home directory and the supplementary groups of a user; `None` if it has no account.
    pub(super) fn home_and_groups(&self, user: u64) -> Option<(&str, Vec<u64>)> {
        let account = self.account(user)?;
        let has_member = |fields: &Vec<&str>| {
            fields
                .get(3)
                .is_some_and(|names| names.split(',').any(|name| name == account[0]))
        };
        let groups = lines(&self.group)
            .filter(has_member)
            .filter_map(|fields| id_in(&fields, 2));
        Some((account.get(5)?, groups.collect()))
    }

    /// Adds a system user with a group of the same name.
    pub(super) fn add(&mut self, name: &str) -> Result<Owner, Problem> {
        let is_valid =
            |character: char| character.is_ascii_lowercase() || character.is_ascii_digit() || "-_".contains(character);
        if name.is_empty() || !name.chars().all(is_valid) {
            return Err(problem(format!("{name:?} is not a name of a user")));
        }
        let is_free = |id: &u64| {
            let taken = |file: &str| {
                file.lines()
                    .any(|line| id_in(&line.split(':').collect::<Vec<_>>(), 2) == Some(*id))
            };
            !taken(&self.passwd) && !taken(&self.group)
        };
        let id = SYSTEM_IDS.rev().find(is_free);
        let id = id.ok_or_else(|| problem("the image has too many system users"))?;
        self.passwd
            .push_str(&format!("{name}:x:{id}:{id}::/nonexistent:/usr/sbin/nologin\n"));
        self.group.push_str(&format!("{name}:x:{id}:\n"));
        Ok(Owner { user: id, group: id })
    }

    pub(super) fn write(&self, files: &mut Files<'_>) -> Result<(), Problem> {
        files.text(Path::new(PASSWD), &self.passwd)?;
        files.text(Path::new(GROUP), &self.group)
    }

    /// Accounts of an image without a system.
    pub(super) fn of_debian() -> Self {
        Self {
            passwd: DEBIAN_PASSWD.to_owned(),
            group: DEBIAN_GROUP.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_found() {
        let mut accounts = Accounts::of_debian();
        let ids = |accounts: &Accounts, text: &str| accounts.find(text).map(|owner| (owner.user, owner.group));
        for (text, expected) in [
            ("www-data", Some((33, 33))),
            ("www-data:tty", Some((33, 5))),
            ("1000", Some((1000, 1000))),
            ("1000:0", Some((1000, 0))),
            ("redis", None),
            ("root:none", None),
        ] {
            assert_eq!(ids(&accounts, text), expected, "{text}");
        }
        accounts.add("redis").unwrap();
        accounts.add("postgres").unwrap();
        assert_eq!(ids(&accounts, "redis"), Some((999, 999)));
        assert_eq!(ids(&accounts, "postgres:redis"), Some((998, 999)));
        assert!(accounts.add("a b").is_err());
        accounts.group.push_str("ssl-cert:x:104:redis,www-data\n");
        assert_eq!(accounts.home_and_groups(33), Some(("/var/www", vec![104])));
        assert_eq!(accounts.home_and_groups(4711), None);
        accounts.passwd.push_str("app:x:1000:50::/:/bin/sh\n");
        let groups = ["1000", "1001", "1000:7", "app"].map(|text| accounts.find_for_process(text).unwrap().group);
        assert_eq!(groups, [50, 0, 7, 50]);
    }
}
