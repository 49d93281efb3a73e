//! Names of the control groups of pods. Pure.
//!
//! The layout is the kubelet's: guaranteed pods are in `kubepods/pod<uid>`, others in `kubepods/burstable/pod<uid>` and
//! `kubepods/besteffort/pod<uid>`. All lie below a group of the agent, because a machine can have several agents, and
//! because a kubelet removes pods that it does not know.

use crate::resources::QosClass;
use std::path::PathBuf;

/// Program that manages control groups. It must be the container runtime's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupDriver {
    /// Directories in the control group file system.
    #[default]
    Cgroupfs,
    /// Slices of systemd.
    Systemd,
}

/// Names of the control groups of one agent's pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupNames {
    root: String,
    driver: GroupDriver,
}

/// Returns the name of the group that holds everything of an agent. `agent` is its name on this machine.
pub fn agent_group(agent: &str) -> String {
    format!("trireme-{}", hex::encode(&crate::digest::hash(agent)[..4]))
}

impl GroupNames {
    /// Creates the naming scheme for the cgroups of this agent.
    pub fn new(agent: &str, driver: GroupDriver) -> Self {
        Self {
            root: agent_group(agent),
            driver,
        }
    }

    /// Returns the cgroup driver.
    pub fn driver(&self) -> GroupDriver {
        self.driver
    }

    /// Group of everything that the agent's runtime runs.
    pub fn agent(&self) -> GroupName {
        GroupName {
            parts: vec![self.root.clone()],
            driver: self.driver,
        }
    }

    /// Group of all pods.
    pub fn all_pods(&self) -> GroupName {
        self.agent().child("kubepods")
    }

    /// Group of all pods of a class. Guaranteed pods have none of their own.
    pub(crate) fn class(&self, class: QosClass) -> GroupName {
        match class {
            QosClass::Guaranteed => self.all_pods(),
            QosClass::Burstable => self.all_pods().child("burstable"),
            QosClass::BestEffort => self.all_pods().child("besteffort"),
        }
    }

    /// Group of one pod.
    pub fn pod(&self, uid: &str, class: QosClass) -> GroupName {
        // A uid from the API is a plain word; nothing else may lead out of the class.
        self.class(class).child(&format!("pod{}", uid.replace('/', "_")))
    }

    /// Returns the group with a directory of this name in a class; `None` if it is not a pod's.
    pub(crate) fn pod_of_directory(&self, directory: &str, class: QosClass) -> Option<GroupName> {
        let own = match self.driver {
            GroupDriver::Cgroupfs => directory,
            GroupDriver::Systemd => directory.strip_suffix(".slice")?.rsplit_once('-')?.1,
        };
        let group = self.class(class).child(own);
        (own.starts_with("pod") && group.directory() == directory).then_some(group)
    }
}

/// Name of a control group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupName {
    parts: Vec<String>,
    driver: GroupDriver,
}

impl GroupName {
    fn child(mut self, name: &str) -> Self {
        self.parts.push(name.to_owned());
        self
    }

    /// Names of the directories from the root of a hierarchy to the group.
    fn directories(&self) -> Vec<String> {
        match self.driver {
            GroupDriver::Cgroupfs => self.parts.clone(),
            // A slice repeats the names of its parents, separated by dashes.
            GroupDriver::Systemd => {
                let parts: Vec<String> = self.parts.iter().map(|part| part.replace('-', "_")).collect();
                (1..=parts.len())
                    .map(|count| format!("{}.slice", parts[..count].join("-")))
                    .collect()
            }
        }
    }

    /// Path below the root of a hierarchy.
    pub fn path(&self) -> PathBuf {
        self.directories().iter().collect()
    }

    /// Name of the group's own directory. For systemd, it is the name of the slice.
    pub fn directory(&self) -> String {
        self.directories().pop().unwrap_or_default()
    }

    /// Name by which the container runtime puts containers into the group.
    pub fn as_parent(&self) -> String {
        match self.driver {
            GroupDriver::Cgroupfs => format!("/{}", self.parts.join("/")),
            GroupDriver::Systemd => self.directory(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_below_their_class() {
        let names = |driver| GroupNames {
            root: "trireme-1a".to_owned(),
            driver,
        };
        for (driver, class, path, parent) in [
            (
                GroupDriver::Cgroupfs,
                QosClass::Guaranteed,
                "trireme-1a/kubepods/poda-b",
                "/trireme-1a/kubepods/poda-b",
            ),
            (
                GroupDriver::Cgroupfs,
                QosClass::BestEffort,
                "trireme-1a/kubepods/besteffort/poda-b",
                "/trireme-1a/kubepods/besteffort/poda-b",
            ),
            (
                GroupDriver::Systemd,
                QosClass::Burstable,
                "trireme_1a.slice/trireme_1a-kubepods.slice/trireme_1a-kubepods-burstable.slice/\
                 trireme_1a-kubepods-burstable-poda_b.slice",
                "trireme_1a-kubepods-burstable-poda_b.slice",
            ),
        ] {
            let group = names(driver).pod("a-b", class);
            assert_eq!(group.path(), PathBuf::from(path));
            assert_eq!(group.as_parent(), parent);
            let found = names(driver).pod_of_directory(&group.directory(), class).unwrap();
            assert_eq!(found.path(), group.path());
            assert_eq!(names(driver).pod_of_directory("burstable", class), None);
        }
        let odd = names(GroupDriver::Cgroupfs).pod("/../../x", QosClass::Guaranteed);
        assert_eq!(odd.path().parent(), Some(std::path::Path::new("trireme-1a/kubepods")));
    }
}
