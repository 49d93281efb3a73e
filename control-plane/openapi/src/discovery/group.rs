//! Groups kinds by API group and version, in order of preference.

use trireme_kinds::{object::KindOps, version_rank};

/// An API group.
pub struct Group {
    /// Name; empty for core.
    pub name: &'static str,
    /// Versions, the preferred one first. Never empty.
    pub versions: Vec<Version>,
}

/// A version of a group.
pub struct Version {
    /// The group's name; empty for core.
    pub group: &'static str,
    /// Name, such as `v1`.
    pub name: &'static str,
    /// Kinds, sorted by plural name.
    pub kinds: Vec<&'static dyn KindOps>,
}

impl Version {
    /// Returns `group/version`, or only the version in the core group.
    pub fn api_version(&self) -> String {
        match self.group {
            "" => self.name.to_owned(),
            group => format!("{group}/{}", self.name),
        }
    }

    /// Returns the path, such as `/api/v1` or `/apis/apps/v1`.
    pub fn path(&self) -> String {
        match self.group {
            "" => format!("/api/{}", self.name),
            group => format!("/apis/{group}/{}", self.name),
        }
    }
}

/// Groups the kinds: core first, then the others in the order of the list.
pub fn groups(kinds: &[&'static dyn KindOps]) -> Vec<Group> {
    let mut groups = vec![Group {
        name: "",
        versions: Vec::new(),
    }];
    for ops in kinds {
        let info = ops.info();
        let found = groups.iter().position(|group| group.name == info.group);
        let index = found.unwrap_or_else(|| {
            groups.push(Group {
                name: info.group,
                versions: Vec::new(),
            });
            groups.len() - 1
        });
        add(&mut groups[index].versions, *ops);
    }
    groups.retain(|group| !group.versions.is_empty());
    for group in &mut groups {
        group
            .versions
            .sort_by_key(|version| std::cmp::Reverse(version_rank(version.name)));
        for version in &mut group.versions {
            version.kinds.sort_by_key(|ops| ops.info().plural);
        }
    }
    groups
}

fn add(versions: &mut Vec<Version>, ops: &'static dyn KindOps) {
    let info = ops.info();
    match versions.iter_mut().find(|version| version.name == info.version) {
        Some(version) => version.kinds.push(ops),
        None => versions.push(Version {
            group: info.group,
            name: info.version,
            kinds: vec![ops],
        }),
    }
}
