//! Makes the network plugin known to a container runtime.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use trireme_node_base::paths::replace_file;

/// The runtime takes the first configuration in the order of their names.
const CONFIGURATION_FILE: &str = "10-trireme.conflist";
/// Runtimes that do not choose among `cniVersions` use this one: containerd 1.4 knows it.
const VERSION_FOR_OLD_RUNTIMES: &str = "0.4.0";
/// All runtimes of a machine keep the results of plugins here, until they remove the sandbox.
pub const RESULTS_DIRECTORY: &str = "/var/lib/cni/results";

/// Directories in which a container runtime looks for network plugins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginDirectories {
    /// Programs.
    pub programs: PathBuf,
    /// Network configurations.
    pub configurations: PathBuf,
}

impl PluginDirectories {
    /// The directories that runtimes use unless configured otherwise, and into which other plugins install themselves.
    pub fn standard() -> Self {
        Self {
            programs: "/opt/cni/bin".into(),
            configurations: "/etc/cni/net.d".into(),
        }
    }

    /// Directories of one agent's own runtime.
    #[must_use]
    pub fn below(directory: &Path) -> Self {
        Self {
            programs: directory.join("plugins"),
            configurations: directory.join("network"),
        }
    }

    /// Installs the plugin: a link to `program`, which is this program or another that calls
    /// `plugin_main`, and a configuration that names the agent and its file of the node's network.
    pub fn install(&self, program: &Path, agent: &str, node_network: &Path) -> io::Result<()> {
        std::fs::create_dir_all(&self.programs)?;
        std::fs::create_dir_all(&self.configurations)?;
        let before = self.link();
        self.set_link(PROGRAM_NAME, program)?;
        // One that another program installed does the same.
        let loopback = self.programs.join(LOOPBACK_PROGRAM_NAME);
        let is_ours = before.is_some() && std::fs::read_link(&loopback).ok() == before;
        if is_ours || !loopback.exists() {
            self.set_link(LOOPBACK_PROGRAM_NAME, program)?;
        }
        let path = self.configurations.join(CONFIGURATION_FILE);
        let present = std::fs::read(&path).ok();
        let present: Value = present
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default();
        // Service meshes chain their plugins behind ours. Without them, pods would start outside the mesh.
        let chained = present["plugins"].as_array().into_iter().flatten().skip(1).cloned();
        let own = json!({ "type": PROGRAM_NAME, "agent": agent, "nodeNetwork": node_network });
        let configuration = json!({
            "cniVersion": VERSION_FOR_OLD_RUNTIMES,
            "cniVersions": VERSIONS,
            "name": "trireme",
            "plugins": std::iter::once(own).chain(chained).collect::<Vec<Value>>(),
        });
        // The runtime loads a changed file again, and its network is not ready meanwhile.
        if present == configuration {
            return Ok(());
        }
        replace_file(&path, format!("{configuration:#}\n").as_bytes(), 0o600)
    }

    /// Removes what [`PluginDirectories::install`] made.
    ///
    /// # Errors
    /// Any error of the file system but that a file is gone already.
    pub fn uninstall(&self) -> io::Result<()> {
        remove_file(&self.configurations.join(CONFIGURATION_FILE))?;
        let loopback = self.programs.join(LOOPBACK_PROGRAM_NAME);
        if self.link().is_some() && std::fs::read_link(&loopback).ok() == self.link() {
            remove_file(&loopback)?;
        }
        remove_file(&self.programs.join(PROGRAM_NAME))
    }

    /// The program that is installed.
    fn link(&self) -> Option<PathBuf> {
        std::fs::read_link(self.programs.join(PROGRAM_NAME)).ok()
    }

    fn set_link(&self, name: &str, program: &Path) -> io::Result<()> {
        let link = self.programs.join(name);
        if std::fs::read_link(&link).ok().as_deref() == Some(program) {
            return Ok(());
        }
        // Renamed into its place, so that the runtime finds the old or the new link.
        let new = self.programs.join(format!(".{name}.new"));
        remove_file(&new)?;
        std::os::unix::fs::symlink(program, &new)?;
        std::fs::rename(&new, &link)
    }
}

/// Removes the results for an agent's sandboxes. A runtime that was killed leaves them.
pub fn remove_results(directory: &Path, agent: &str) -> io::Result<()> {
    for entry in std::fs::read_dir(directory).into_iter().flatten() {
        let path = entry?.path();
        if let Some(sandbox) = sandbox_of_result(&path, agent) {
            remove_file(&directory.join(format!("cni-loopback-{sandbox}-lo")))?;
            remove_file(&path)?;
        }
    }
    Ok(())
}

/// Returns `None` for the result of another plugin or agent.
fn sandbox_of_result(path: &Path, agent: &str) -> Option<String> {
    let result: Value = serde_json::from_slice(&std::fs::read(path).ok()?).ok()?;
    let text = STANDARD.decode(result["config"].as_str()?).ok()?;
    let configuration: Value = serde_json::from_slice(&text).ok()?;
    let sandbox = result["containerId"].as_str()?;
    (configuration["plugins"][0]["agent"] == agent).then(|| sandbox.to_owned())
}

fn remove_file(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The name under which the runtime runs the plugin.
pub const PROGRAM_NAME: &str = "trireme-cni";

/// The name under which containerd runs a second plugin, for the loopback interface of each pod. It needs no configuration.
pub const LOOPBACK_PROGRAM_NAME: &str = "loopback";

/// Versions of the specification that the plugin speaks, in ascending order.
pub const VERSIONS: [&str; 4] = ["0.3.1", "0.4.0", "1.0.0", "1.1.0"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_results_of_one_agent_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let files = |id: &str| {
            [format!("trireme-{id}-eth0"), format!("cni-loopback-{id}-lo")].map(|name| directory.path().join(name))
        };
        for id in ["a", "b"] {
            let config = STANDARD.encode(json!({ "plugins": [{ "agent": id }] }).to_string());
            let [own, loopback] = files(id);
            std::fs::write(own, json!({ "containerId": id, "config": config }).to_string()).unwrap();
            std::fs::write(loopback, "{}").unwrap();
        }
        remove_results(directory.path(), "a").unwrap();
        assert_eq!(files("a").map(|path| path.exists()), [false; 2]);
        assert_eq!(files("b").map(|path| path.exists()), [true; 2]);
    }

    #[test]
    fn a_chained_plugin_stays() {
        let directory = tempfile::tempdir().unwrap();
        let directories = PluginDirectories::below(directory.path());
        let path = directories.configurations.join(CONFIGURATION_FILE);
        let install = |agent| {
            directories
                .install("/bin/one".as_ref(), agent, "/file".as_ref())
                .unwrap();
            serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap()).unwrap()
        };
        let (mut list, mesh) = (install("a"), json!({"type": "istio-cni"}));
        list["plugins"].as_array_mut().unwrap().push(mesh.clone());
        std::fs::write(&path, list.to_string()).unwrap();
        let plugins = &install("b")["plugins"];
        assert_eq!((&plugins[0]["agent"], &plugins[1]), (&json!("b"), &mesh));
    }

    #[test]
    fn the_plugin_is_installed_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let directories = PluginDirectories::below(directory.path());
        for program in ["/bin/one", "/bin/two", "/bin/two"] {
            directories
                .install(Path::new(program), "0123", Path::new("/data/network.json"))
                .unwrap();
            for name in [PROGRAM_NAME, LOOPBACK_PROGRAM_NAME] {
                let linked = std::fs::read_link(directories.programs.join(name)).unwrap();
                assert_eq!(linked, Path::new(program), "{name}");
            }
        }
        let text = std::fs::read(directories.configurations.join(CONFIGURATION_FILE)).unwrap();
        let configuration: Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(configuration["plugins"][0]["nodeNetwork"], "/data/network.json");
        directories.uninstall().unwrap();
        directories.uninstall().unwrap();
        assert_eq!(std::fs::read_dir(&directories.programs).unwrap().count(), 0);

        let foreign = directories.programs.join(LOOPBACK_PROGRAM_NAME);
        std::fs::write(&foreign, "foreign").unwrap();
        directories
            .install(Path::new("/bin/one"), "0123", Path::new("/data"))
            .unwrap();
        directories.uninstall().unwrap();
        assert_eq!(std::fs::read_to_string(&foreign).unwrap(), "foreign");
    }
}
