//! The network plugin (CNI): the container runtime runs this program when it makes or removes a sandbox.
//!
//! Parameters are in the environment, the configuration is on standard input, and the result or an error goes to standard
//! output. The plugin needs no running agent: it reads the node's ranges from a file, and the kernel records who has which
//! address.

use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde::Deserialize;
use serde_json::{Value, json};
use trireme_runtime::cni::{LOOPBACK_PROGRAM_NAME, PROGRAM_NAME, VERSIONS};

use super::attachment::{AttachError, Attached, Attachment, attach, check, detach, detach_others, enable_loopback};
use super::node_network::NodeNetwork;

/// Bytes of a configuration that are read.
const CONFIGURATION_MAX_BYTES: u64 = 1024 * 1024;
/// Characters of a sandbox's id. With more, the interface's alias would be too long.
const SANDBOX_ID_MAX_CHARACTERS: usize = 128;
/// Characters of an interface's name. A fact of the kernel.
const INTERFACE_NAME_MAX_CHARACTERS: usize = 15;

/// Error codes of the specification, and those of our own from 100 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Code {
    IncompatibleVersion = 1,
    UnsupportedField = 2,
    InvalidEnvironment = 4,
    Io = 5,
    Decoding = 6,
    InvalidConfiguration = 7,
    TryAgainLater = 11,
    NotAvailable = 50,
    Failed = 100,
}

/// An error as the runtime is told it.
#[derive(Debug, PartialEq, Eq)]
struct Failure {
    code: Code,
    message: String,
}

fn failure(code: Code, message: impl Into<String>) -> Failure {
    Failure {
        code,
        message: message.into(),
    }
}

impl From<AttachError> for Failure {
    fn from(error: AttachError) -> Self {
        let code = match &error {
            AttachError::Namespace { .. } => Code::InvalidEnvironment,
            AttachError::Exists(_) | AttachError::Damaged(_) | AttachError::Kernel { .. } => Code::Failed,
            // Pods end all the time.
            AttachError::Exhausted { .. } => Code::TryAgainLater,
        };
        failure(code, trireme_node_base::message::error_chain(&error))
    }
}

/// The plugin's part of the network configuration.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    #[serde(default)]
    cni_version: String,
    /// Names the agent whose pods these are.
    #[serde(default)]
    agent: String,
    /// The file with the node's ranges.
    #[serde(default)]
    node_network: PathBuf,
    /// Attachments that a garbage collection keeps.
    #[serde(default, rename = "cni.dev/valid-attachments")]
    valid_attachments: Option<Vec<ValidAttachment>>,
}

#[derive(Debug, Deserialize)]
struct ValidAttachment {
    #[serde(rename = "containerID")]
    container_id: String,
    ifname: String,
}

/// The parameters in the environment.
#[derive(Debug, Default)]
struct Parameters {
    command: String,
    container_id: String,
    namespace: PathBuf,
    interface: String,
}

impl Parameters {
    fn from_environment() -> Self {
        let read = |name: &str| std::env::var(name).unwrap_or_default();
        Self {
            command: read("CNI_COMMAND"),
            container_id: read("CNI_CONTAINERID"),
            namespace: read("CNI_NETNS").into(),
            interface: read("CNI_IFNAME"),
        }
    }

    fn attachment(&self) -> Result<Attachment, Failure> {
        let is_plain = |character: char| character.is_ascii_alphanumeric() || "_.-".contains(character);
        let id = &self.container_id;
        if id.is_empty() || id.len() > SANDBOX_ID_MAX_CHARACTERS || !id.chars().all(is_plain) {
            let message = format!("CNI_CONTAINERID {id:?} is not a container id");
            return Err(failure(Code::InvalidEnvironment, message));
        }
        let name = &self.interface;
        let is_usable = !matches!(name.as_str(), "" | "." | "..") && name.len() <= INTERFACE_NAME_MAX_CHARACTERS;
        if !is_usable || !name.chars().all(is_plain) {
            let message = format!("CNI_IFNAME {name:?} is not an interface name");
            return Err(failure(Code::InvalidEnvironment, message));
        }
        Ok(Attachment {
            sandbox: id.clone(),
            interface: name.clone(),
        })
    }

    fn namespace(&self) -> Result<&Path, Failure> {
        if self.namespace.as_os_str().is_empty() {
            return Err(failure(Code::InvalidEnvironment, "CNI_NETNS is not set"));
        }
        Ok(&self.namespace)
    }
}

/// Runs the plugin if the runtime called this program as one; `None` if it was called otherwise.
#[must_use]
pub fn plugin_main() -> Option<ExitCode> {
    let name = std::env::args_os().next()?;
    let name = Path::new(&name).file_name()?;
    let is_loopback = name == OsStr::new(LOOPBACK_PROGRAM_NAME);
    if !is_loopback && name != OsStr::new(PROGRAM_NAME) {
        return None;
    }
    let mut input = Vec::new();
    let read = std::io::stdin().take(CONFIGURATION_MAX_BYTES).read_to_end(&mut input);
    let outcome = match read {
        Ok(_) => answer(&Parameters::from_environment(), &input, is_loopback),
        Err(error) => Err(failure(Code::Io, format!("cannot read the configuration: {error}"))),
    };
    let (text, exit) = match outcome {
        Ok(None) => return Some(ExitCode::SUCCESS),
        Ok(Some(result)) => (result, ExitCode::SUCCESS),
        Err(failure) => {
            let version = serde_json::from_slice::<Configuration>(&input).map(|known| known.cni_version);
            let version = version.ok().filter(|version| !version.is_empty());
            let error = json!({
                "cniVersion": version.as_deref().unwrap_or(VERSIONS[0]),
                "code": failure.code as u32,
                "msg": failure.message,
            });
            (error, ExitCode::FAILURE)
        }
    };
    // The runtime takes a missing answer for a failure.
    let written = writeln!(std::io::stdout(), "{text}");
    Some(if written.is_ok() { exit } else { ExitCode::FAILURE })
}

/// Carries out one command; gives what is to be printed.
fn answer(parameters: &Parameters, input: &[u8], is_loopback: bool) -> Result<Option<Value>, Failure> {
    let configuration: Configuration = serde_json::from_slice(input)
        .map_err(|error| failure(Code::Decoding, format!("the configuration cannot be read: {error}")))?;
    let version = configuration.cni_version.as_str();
    if parameters.command == "VERSION" {
        let version = if version.is_empty() { VERSIONS[0] } else { version };
        return Ok(Some(json!({ "cniVersion": version, "supportedVersions": VERSIONS })));
    }
    if !VERSIONS.contains(&version) {
        let known = VERSIONS.join(", ");
        let message = format!("cniVersion {version:?} is not supported; use one of {known}");
        return Err(failure(Code::IncompatibleVersion, message));
    }
    if is_loopback {
        if parameters.command != "ADD" {
            return Ok(None);
        }
        let namespace = parameters.namespace()?;
        enable_loopback(namespace)?;
        let interface = json!({ "name": "lo", "sandbox": namespace });
        return Ok(Some(
            json!({ "cniVersion": version, "interfaces": [interface], "dns": {} }),
        ));
    }
    if configuration.agent.is_empty() || configuration.agent.contains(char::is_whitespace) {
        return Err(failure(Code::InvalidConfiguration, "field agent must be one word"));
    }
    match parameters.command.as_str() {
        "ADD" => {
            let attachment = parameters.attachment()?;
            let namespace = parameters.namespace()?;
            let node = ready_network(&configuration.node_network, Code::TryAgainLater)?;
            let attached = attach(&configuration.agent, &attachment, namespace, &node)?;
            Ok(Some(result(version, &attachment, namespace, &attached, node.mtu)))
        }
        "DEL" => Ok(detach(&parameters.attachment()?).map(|()| None)?),
        "CHECK" => Ok(check(&parameters.attachment()?, parameters.namespace()?).map(|()| None)?),
        "STATUS" => ready_network(&configuration.node_network, Code::NotAvailable).map(|_| None),
        "GC" => {
            let Some(valid) = &configuration.valid_attachments else {
                let message = "field cni.dev/valid-attachments is missing";
                return Err(failure(Code::InvalidConfiguration, message));
            };
            let is_valid = |attachment: &Attachment| {
                let mut valid = valid.iter();
                valid.any(|valid| valid.container_id == attachment.sandbox && valid.ifname == attachment.interface)
            };
            detach_others(&configuration.agent, is_valid)
                .map(|()| None)
                .map_err(|error| failure(Code::Failed, format!("removing unused interfaces failed: {error}")))
        }
        other => {
            let message = format!("CNI_COMMAND {other:?} is not known");
            Err(failure(Code::UnsupportedField, message))
        }
    }
}

/// The node's network. Fails with `code` as long as the node has no ranges.
fn ready_network(path: &Path, code: Code) -> Result<NodeNetwork, Failure> {
    let network = NodeNetwork::read(path)
        .map_err(|error| failure(Code::Io, format!("cannot read {}: {error}", path.display())))?;
    match network {
        Some(network) if !network.ranges.is_empty() => match network.problem {
            Some(problem) => Err(failure(code, problem)),
            None => Ok(network),
        },
        _ => {
            let message = "the control plane has not given this node a range of pod addresses yet";
            Err(failure(code, message))
        }
    }
}

/// The result of an ADD.
fn result(version: &str, attachment: &Attachment, namespace: &Path, attached: &Attached, mtu: u32) -> Value {
    // Fields that only some versions have.
    let tells_family = matches!(version, "0.3.1" | "0.4.0");
    let tells_mtu = version == "1.1.0";
    let address = |(address, gateway): &(IpAddr, IpAddr)| {
        let range = crate::range::AddressRange::single(*address);
        let mut value = json!({ "address": range.to_string(), "gateway": gateway, "interface": 1 });
        if tells_family {
            value["version"] = if address.is_ipv4() { "4" } else { "6" }.into();
        }
        value
    };
    let route = |(address, gateway): &(IpAddr, IpAddr)| {
        let everywhere = if address.is_ipv4() { "0.0.0.0/0" } else { "::/0" };
        json!({ "dst": everywhere, "gw": gateway })
    };
    let mut interfaces = [
        json!({ "name": attached.host.name, "mac": colons(&attached.host.hardware_address) }),
        json!({ "name": attachment.interface, "mac": colons(&attached.hardware_address), "sandbox": namespace }),
    ];
    if tells_mtu {
        interfaces
            .iter_mut()
            .for_each(|interface| interface["mtu"] = mtu.into());
    }
    json!({
        "cniVersion": version,
        "interfaces": interfaces,
        "ips": attached.addresses.iter().map(address).collect::<Vec<_>>(),
        "routes": attached.addresses.iter().map(route).collect::<Vec<_>>(),
        "dns": {},
    })
}

fn colons(hardware_address: &[u8]) -> String {
    let bytes: Vec<String> = hardware_address.iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.join(":")
}

#[cfg(test)]
mod tests {
    use super::super::netlink::Interface;
    use super::*;

    fn parameters(command: &str) -> Parameters {
        Parameters {
            command: command.to_owned(),
            container_id: "0123abcd".to_owned(),
            namespace: "/absent/namespace".into(),
            interface: "eth0".to_owned(),
        }
    }

    fn code(parameters: &Parameters, configuration: &Value) -> Code {
        let input = configuration.to_string();
        answer(parameters, input.as_bytes(), false).unwrap_err().code
    }

    #[test]
    fn versions_are_told() {
        let answered = answer(&parameters("VERSION"), br#"{"cniVersion":"1.0.0"}"#, false)
            .unwrap()
            .unwrap();
        assert_eq!(answered["supportedVersions"], json!(VERSIONS));
        let future = json!({ "cniVersion": "2.0.0", "agent": "a" });
        assert_eq!(code(&parameters("ADD"), &future), Code::IncompatibleVersion);
    }

    #[test]
    fn bad_calls_are_refused_with_their_codes() {
        let plain = json!({ "cniVersion": "1.1.0", "agent": "a", "nodeNetwork": "/absent/network.json" });
        assert_eq!(code(&parameters("ADD"), &plain), Code::TryAgainLater);
        assert_eq!(code(&parameters("STATUS"), &plain), Code::NotAvailable);
        assert_eq!(code(&parameters("GC"), &plain), Code::InvalidConfiguration);
        assert_eq!(code(&parameters("NONE"), &plain), Code::UnsupportedField);
        assert_eq!(
            code(&parameters("ADD"), &json!({ "cniVersion": "1.1.0" })),
            Code::InvalidConfiguration
        );
        assert_eq!(
            answer(&parameters("ADD"), b"{", false).unwrap_err().code,
            Code::Decoding
        );
        let long = "a".repeat(129);
        for (id, interface) in [
            ("", "eth0"),
            ("a b", "eth0"),
            (long.as_str(), "eth0"),
            ("a", ""),
            ("a", ".."),
            ("a", "eth0123456789abc"),
        ] {
            let bad = Parameters {
                container_id: id.to_owned(),
                interface: interface.to_owned(),
                ..parameters("ADD")
            };
            assert_eq!(code(&bad, &plain), Code::InvalidEnvironment, "{id:?} {interface:?}");
        }
        let without_namespace = Parameters {
            namespace: PathBuf::new(),
            ..parameters("ADD")
        };
        assert_eq!(code(&without_namespace, &plain), Code::InvalidEnvironment);
    }

    #[test]
    fn results_follow_the_version() {
        let attached = Attached {
            host: Interface {
                name: "veth1".to_owned(),
                hardware_address: vec![2, 0x54, 0x52, 1, 2, 0xff],
                ..Interface::default()
            },
            hardware_address: vec![2; 6],
            addresses: vec![("10.1.2.3".parse().unwrap(), "10.1.2.1".parse().unwrap())],
        };
        let attachment = parameters("ADD").attachment().unwrap();
        let result = |version| result(version, &attachment, Path::new("/run/netns/a"), &attached, 1450);
        let (old, new) = (result("0.4.0"), result("1.1.0"));
        let address = json!({ "address": "10.1.2.3/32", "gateway": "10.1.2.1", "interface": 1 });
        assert_eq!(new["ips"], json!([address]));
        assert_eq!(old["ips"][0]["version"], "4");
        assert_eq!(
            new["interfaces"][0],
            json!({ "name": "veth1", "mac": "02:54:52:01:02:ff", "mtu": 1450 })
        );
        assert_eq!(old["interfaces"][1]["sandbox"], "/run/netns/a");
        assert_eq!(new["routes"], json!([{ "dst": "0.0.0.0/0", "gw": "10.1.2.1" }]));
    }
}
