//! Selects the controllers that run, with the syntax of kube-controller-manager's flag `--controllers`.

use std::str::FromStr;

use super::all;
use crate::controller::Controller;

/// Names of Kubernetes for controllers whose events have another name.
const ALIASES: [(&str, &str); 1] = [("replicationcontroller-controller", "replication-controller")];

/// A list such as `*,-job-controller`. `*` stands for all controllers, and a minus excludes one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControllerSelection {
    entries: Vec<String>,
}

/// The list names a controller that does not exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown controller {name:?}; the known ones are {known}")]
pub struct UnknownController {
    name: String,
    known: String,
}

impl Default for ControllerSelection {
    fn default() -> Self {
        Self {
            entries: vec!["*".to_owned()],
        }
    }
}

impl FromStr for ControllerSelection {
    type Err = UnknownController;

    fn from_str(text: &str) -> Result<Self, UnknownController> {
        let known: Vec<&str> = all().iter().map(|controller| controller.name()).collect();
        let mut entries = Vec::new();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let (minus, name) = match entry.strip_prefix('-') {
                Some(name) => ("-", name),
                None => ("", entry),
            };
            let alias = ALIASES.iter().find(|(alias, _)| *alias == name);
            let name = alias.map_or(name, |(_, name)| name);
            if name != "*" && !known.contains(&name) {
                return Err(UnknownController {
                    name: name.to_owned(),
                    known: known.join(", "),
                });
            }
            entries.push(format!("{minus}{name}"));
        }
        Ok(Self { entries })
    }
}

impl ControllerSelection {
    /// Returns the selected controllers, in the order of [`all`].
    pub fn controllers(&self) -> Vec<Box<dyn Controller>> {
        let mut controllers = all();
        controllers.retain(|controller| self.selects(controller.name()));
        controllers
    }

    /// Returns true if a controller runs. The first entry with the name decides, then `*`.
    pub fn selects(&self, name: &str) -> bool {
        let mut entries = self.entries.iter();
        let named = entries.find(|entry| entry.strip_prefix('-').unwrap_or(entry) == name);
        match named {
            Some(entry) => !entry.starts_with('-'),
            None => self.entries.iter().any(|entry| entry == "*"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_select_as_in_kubernetes() {
        for (list, job, replication) in [
            ("*", true, true),
            ("*,-job-controller", false, true),
            ("-job-controller,*", false, true),
            ("job-controller", true, false),
            ("*, -replicationcontroller-controller", true, false),
            ("", false, false),
        ] {
            let selection: ControllerSelection = list.parse().expect(list);
            let selected = selection.controllers();
            let has = |name| selected.iter().any(|controller| controller.name() == name);
            assert_eq!(
                (has("job-controller"), has("replication-controller")),
                (job, replication),
                "{list}"
            );
        }
        assert_eq!(ControllerSelection::default().controllers().len(), all().len());
        let error = "*,-job".parse::<ControllerSelection>().expect_err("no such controller");
        assert!(
            error
                .to_string()
                .starts_with("unknown controller \"job\"; the known ones are node-")
        );
    }

    #[test]
    fn the_documentation_lists_every_controller() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/CONTROLLERS.md");
        let text = std::fs::read_to_string(path).expect("the page");
        for controller in all() {
            let name = controller.name();
            assert!(
                text.contains(&format!("`{name}`")),
                "docs/CONTROLLERS.md does not list {name}"
            );
        }
    }
}
