//! Contents of certificates: holder, role, and host names.

use std::{net::IpAddr, time::Duration};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, SanType};
use trireme_base::limits;
use trireme_kinds::facts::certificates::FRONT_PROXY;

use super::PkiError;

/// Organisation in administrators' certificates.
pub const GROUP_ADMINS: &str = "system:masters";
/// Organisation in servers' certificates.
pub const GROUP_SERVERS: &str = "system:servers";
/// Organisation in nodes' certificates.
pub const GROUP_NODES: &str = "system:nodes";

/// Host name that every server's certificate contains, for clients that connect to changing addresses.
pub const TLS_SERVER_NAME: &str = "trireme";

const ADMIN_NAME: &str = "trireme-admin";
/// Prefix of servers' user names.
pub const SERVER_PREFIX: &str = "system:server:";
/// Prefix of nodes' user names.
pub const NODE_PREFIX: &str = "system:node:";
/// Prefix of names that Kubernetes gives a meaning.
const RESERVED_PREFIX: &str = "system:";

/// Holder of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// The administrator whose certificate the servers renew.
    Admin,
    /// A person or program.
    User {
        /// User name, for the common name of the certificate.
        name: String,
        /// Groups.
        groups: Vec<String>,
    },
    /// Server with this name.
    Server(String),
    /// Node with this name.
    Node(String),
}

/// Contents of a certificate, without key and dates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profile {
    subject: Subject,
    /// Id of a node's agent installation, which becomes the organisational unit.
    installation: Option<String>,
    alt_names: Vec<String>,
    validity: Duration,
}

impl Subject {
    /// Returns the common name.
    #[must_use]
    pub fn common_name(&self) -> String {
        match self {
            Self::Admin => ADMIN_NAME.to_owned(),
            Self::User { name, .. } => name.clone(),
            Self::Server(name) => format!("{SERVER_PREFIX}{name}"),
            Self::Node(name) => format!("{NODE_PREFIX}{name}"),
        }
    }

    /// Returns the organisations, which are the holder's groups.
    #[must_use]
    pub fn organizations(&self) -> Vec<String> {
        match self {
            Self::Admin => vec![GROUP_ADMINS.to_owned()],
            Self::User { groups, .. } => groups.clone(),
            Self::Server(_) => vec![GROUP_SERVERS.to_owned()],
            Self::Node(_) => vec![GROUP_NODES.to_owned()],
        }
    }

    /// Parses a subject; `None` if it has no name, or if it belongs to servers or nodes and has not the name of one.
    #[must_use]
    pub fn parse(organizations: &[&str], common_name: &str) -> Option<Self> {
        let named = |prefix| {
            common_name
                .strip_prefix(prefix)
                .filter(|name| !name.is_empty())
                .map(str::to_owned)
        };
        match organizations {
            [GROUP_ADMINS] if common_name == ADMIN_NAME => Some(Self::Admin),
            [GROUP_SERVERS] => named(SERVER_PREFIX).map(Self::Server),
            [GROUP_NODES] => named(NODE_PREFIX).map(Self::Node),
            // The names of servers, nodes, service accounts and loops belong to them alone.
            _ if common_name.is_empty() || common_name.starts_with(RESERVED_PREFIX) => None,
            _ if organizations
                .iter()
                .any(|group| matches!(*group, GROUP_SERVERS | GROUP_NODES)) =>
            {
                None
            }
            _ => Some(Self::User {
                name: common_name.to_owned(),
                groups: organizations.iter().map(|group| (*group).to_owned()).collect(),
            }),
        }
    }
}

impl Profile {
    /// Returns the profile of an administrator.
    #[must_use]
    pub fn admin() -> Self {
        Self {
            subject: Subject::Admin,
            installation: None,
            alt_names: Vec::new(),
            validity: limits::ADMIN_VALIDITY,
        }
    }

    /// Returns the profile of a person.
    ///
    /// # Errors
    /// [`PkiError::Name`] for a name or group that has a meaning of its own, or that is too long.
    pub fn user(name: &str, groups: &[String], validity: Duration) -> Result<Self, PkiError> {
        let refused = |name: &str, reason: &str| PkiError::Name {
            name: name.to_owned(),
            reason: reason.to_owned(),
        };
        let is_reserved = |name: &str| name.starts_with(RESERVED_PREFIX) && name != GROUP_ADMINS;
        for text in groups.iter().map(String::as_str).chain([name]) {
            if text.is_empty() || text.len() > limits::USER_NAME_MAX_BYTES || text.chars().any(char::is_control) {
                return Err(refused(text, "it must have 1 to 256 printable bytes"));
            }
            if is_reserved(text) {
                return Err(refused(text, "names that begin with system: belong to the cluster"));
            }
        }
        if matches!(name, ADMIN_NAME | GROUP_ADMINS) {
            return Err(refused(name, "it belongs to the cluster; choose another name"));
        }
        if groups.len() > limits::USER_GROUPS_MAX {
            return Err(refused(name, "it has more than 64 groups"));
        }
        Ok(Self {
            subject: Subject::User {
                name: name.to_owned(),
                groups: groups.to_vec(),
            },
            installation: None,
            alt_names: Vec::new(),
            validity,
        })
    }

    /// Returns the profile by which servers prove to aggregated API servers that they name the user of a request.
    #[must_use]
    pub fn front_proxy() -> Self {
        Self {
            subject: Subject::User {
                name: FRONT_PROXY.to_owned(),
                groups: Vec::new(),
            },
            installation: None,
            alt_names: Vec::new(),
            validity: limits::FRONT_PROXY_VALIDITY,
        }
    }

    /// Returns the profile of a node. It contains no host name, because a node opens no port (D10).
    #[must_use]
    pub fn node(name: impl Into<String>) -> Self {
        Self {
            subject: Subject::Node(name.into()),
            installation: None,
            alt_names: Vec::new(),
            validity: limits::LEAF_VALIDITY,
        }
    }

    /// Adds the id of a node's agent installation.
    #[must_use]
    pub fn of_installation(mut self, id: Option<String>) -> Self {
        self.installation = id;
        self
    }

    /// Returns the profile of a server. Its host names are `localhost`, one for its id, and `alt_names` (names or
    /// addresses; ports and empty entries are ignored).
    #[must_use]
    pub fn server(name: impl Into<String>, server_id: u64, alt_names: impl IntoIterator<Item = String>) -> Self {
        let mut names: Vec<String> = ["localhost", "127.0.0.1", "::1", TLS_SERVER_NAME]
            .into_iter()
            .map(str::to_owned)
            .collect();
        names.push(server_tls_name(server_id));
        for name in alt_names {
            let host = host_of(&name).to_owned();
            if !host.is_empty() && !names.contains(&host) {
                names.push(host);
            }
        }
        Self {
            subject: Subject::Server(name.into()),
            installation: None,
            alt_names: names,
            validity: limits::LEAF_VALIDITY,
        }
    }

    /// Adds host names and addresses.
    #[must_use]
    pub fn also_named(mut self, names: &[String]) -> Self {
        let new = names.iter().filter(|name| !self.alt_names.contains(name));
        let new: Vec<String> = new.cloned().collect();
        self.alt_names.extend(new);
        self
    }

    /// Returns the holder.
    #[must_use]
    pub fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Returns the validity of such a certificate.
    #[must_use]
    pub fn validity(&self) -> Duration {
        self.validity
    }

    pub(super) fn params(&self) -> Result<CertificateParams, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        // The certificate library writes one organisation. [`CertificateAuthority`](super::CertificateAuthority) adds the
        // others.
        if let Some(organization) = self.subject.organizations().first() {
            params
                .distinguished_name
                .push(DnType::OrganizationName, organization.as_str());
        }
        params
            .distinguished_name
            .push(DnType::CommonName, self.subject.common_name());
        if let Some(installation) = &self.installation {
            params
                .distinguished_name
                .push(DnType::OrganizationalUnitName, installation.as_str());
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(self.subject, Subject::Server(_)) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.subject_alt_names = self.alt_names.iter().map(|name| san(name)).collect::<Result<_, _>>()?;
        Ok(params)
    }
}

/// Returns the host name that only this server's certificate contains.
#[must_use]
pub fn server_tls_name(server_id: u64) -> String {
    format!("server-{server_id}.{TLS_SERVER_NAME}")
}

/// Returns the host in `host`, `host:port`, `[v6]:port` or an IPv6 address.
fn host_of(address: &str) -> &str {
    if let Some(rest) = address.strip_prefix('[') {
        return rest.split(']').next().unwrap_or_default();
    }
    match address.split_once(':') {
        Some((host, port)) if !port.contains(':') => host,
        _ => address,
    }
}

fn san(name: &str) -> Result<SanType, PkiError> {
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(address));
    }
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if name.len() > 253 || !name.bytes().all(plain) {
        return Err(PkiError::Name {
            name: name.to_owned(),
            reason: "it is neither a DNS name nor an address".to_owned(),
        });
    }
    let text = name.to_ascii_lowercase();
    text.try_into()
        .map(SanType::DnsName)
        .map_err(|error: rcgen::Error| PkiError::Name {
            name: name.to_owned(),
            reason: error.to_string(),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_read_back() {
        for subject in [
            Subject::Admin,
            Subject::Server("s-1".into()),
            Subject::Node("n-1".into()),
            Subject::User {
                name: "ann".into(),
                groups: vec!["a".into(), "b".into()],
            },
            Subject::User {
                name: "eve".into(),
                groups: Vec::new(),
            },
        ] {
            let organizations = subject.organizations();
            let organizations: Vec<&str> = organizations.iter().map(String::as_str).collect();
            assert_eq!(Subject::parse(&organizations, &subject.common_name()), Some(subject));
        }
    }

    #[test]
    fn a_subject_whose_parts_disagree_is_nobody() {
        for (organizations, common_name) in [
            (&[GROUP_NODES][..], "system:server:a"),
            (&[GROUP_SERVERS], "system:node:a"),
            (&[GROUP_NODES], "system:node:"),
            (&[GROUP_NODES, "devs"], "system:node:a"),
            (&["devs", GROUP_SERVERS], "ann"),
            (&["system:other"], "system:node:a"),
            (&["devs"], ""),
            (&[], "system:serviceaccount:a:b"),
        ] {
            assert_eq!(
                Subject::parse(organizations, common_name),
                None,
                "{organizations:?} {common_name}"
            );
        }
    }

    #[test]
    fn people_get_no_names_of_the_cluster() {
        let user = |name: &str, groups: &[&str]| {
            let groups: Vec<String> = groups.iter().map(|group| (*group).to_owned()).collect();
            Profile::user(name, &groups, limits::USER_VALIDITY_DEFAULT).is_ok()
        };
        assert!(user("ann", &["devs", GROUP_ADMINS]));
        for (name, groups) in [
            ("", &[][..]),
            ("system:node:n1", &[]),
            (ADMIN_NAME, &[]),
            ("ann", &[GROUP_SERVERS]),
            ("ann", &[GROUP_NODES]),
            ("ann", &["system:serviceaccounts"]),
            ("ann", &["a\nb"]),
            ("ann", &["x"; limits::USER_GROUPS_MAX + 1]),
        ] {
            assert!(!user(name, groups), "{name} {groups:?}");
        }
    }

    #[test]
    fn hosts_lose_their_port() {
        for (address, expected) in [
            ("a:1", "a"),
            ("a", "a"),
            ("10.0.0.1:6443", "10.0.0.1"),
            ("[fe80::1]:2", "fe80::1"),
            ("::1", "::1"),
            ("", ""),
        ] {
            assert_eq!(host_of(address), expected, "{address}");
        }
    }

    #[test]
    fn names_that_cannot_stand_in_a_certificate_are_refused() {
        for name in ["a b", "a/b", "*.x y", "é"] {
            assert!(Profile::server("s", 1, [name.to_owned()]).params().is_err(), "{name}");
        }
    }
}
