//! Contents of certificate requests, and the rules of the cluster's signers.
//!
//! Signers, rules and messages are those of Kubernetes. Two groups are added to its rules: a certificate for a group with
//! all permissions is never signed, because nothing can restrict its holder later.

use std::net::IpAddr;

use trireme_proto::api::meta::v1::Time;
use x509_parser::{
    certification_request::X509CertificationRequest,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate,
    pem::Pem,
    prelude::FromDer,
    x509::AttributeTypeAndValue,
};

/// Signer of certificates for clients of the API server.
pub const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";
/// Signer of certificates with which nodes call the API server.
pub const NODE_CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// Signer of certificates for the ports of nodes.
pub const NODE_SERVING_SIGNER: &str = "kubernetes.io/kubelet-serving";

/// Usage of a certificate by a client.
pub const CLIENT_AUTH: &str = "client auth";
/// Usage of a certificate by a server.
pub const SERVER_AUTH: &str = "server auth";
/// Usage of a key for signatures.
pub const DIGITAL_SIGNATURE: &str = "digital signature";
/// Usage of a key for the exchange of other keys, which only RSA keys need.
pub const KEY_ENCIPHERMENT: &str = "key encipherment";

/// Common name of the certificates by which API servers prove to aggregated ones that they name the user of a request. Its holder
/// can act as every user there.
pub const FRONT_PROXY: &str = "system:front-proxy";

/// Groups whose members have all permissions.
const UNRESTRICTED_GROUPS: [&str; 2] = ["system:masters", "system:servers"];
const NODE_GROUP: &str = "system:nodes";
const NODE_NAME_PREFIX: &str = "system:node:";

/// Identity for which a certificate is requested.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestedIdentity {
    /// Organisations, which become groups.
    pub organizations: Vec<String>,
    /// The subject has an organisational unit. In a node's certificate, that names the installation of the agent.
    pub has_unit: bool,
    /// Common name, which becomes the user name.
    pub common_name: String,
    /// Host names.
    pub dns_names: Vec<String>,
    /// IP addresses.
    pub addresses: Vec<IpAddr>,
    /// Email addresses.
    pub email_addresses: Vec<String>,
    /// URIs.
    pub uris: Vec<String>,
}

impl RequestedIdentity {
    /// Reads a request in PEM.
    ///
    /// # Errors
    /// If it is malformed, or contains a name that is not text.
    pub fn parse(pem: &[u8]) -> Result<Self, String> {
        let block = Pem::iter_from_buffer(pem)
            .next()
            .and_then(Result::ok)
            .ok_or("PEM block type must be CERTIFICATE REQUEST")?;
        let (_, request) = X509CertificationRequest::from_der(&block.contents)
            .map_err(|error| format!("not a certificate request: {error}"))?;
        let subject = &request.certification_request_info.subject;
        let mut identity = Self {
            organizations: subject.iter_organization().map(text).collect::<Result<_, _>>()?,
            has_unit: subject.iter_organizational_unit().next().is_some(),
            ..Self::default()
        };
        let mut common_names = subject.iter_common_name();
        if let Some(name) = common_names.next() {
            identity.common_name = text(name)?;
        }
        if common_names.next().is_some() {
            return Err("the subject has several common names".to_owned());
        }
        for extension in request.requested_extensions().into_iter().flatten() {
            match extension {
                ParsedExtension::SubjectAlternativeName(names) => {
                    for name in &names.general_names {
                        identity.add(name)?;
                    }
                }
                ParsedExtension::ParseError { error } => return Err(format!("malformed extension: {error}")),
                // The signer decides about all other extensions.
                _ => {}
            }
        }
        Ok(identity)
    }

    /// Adds an alternative name. Kinds of names that Kubernetes does not know are left out, as it does.
    fn add(&mut self, name: &GeneralName<'_>) -> Result<(), String> {
        match name {
            GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
            GeneralName::RFC822Name(name) => self.email_addresses.push((*name).to_owned()),
            GeneralName::URI(name) => self.uris.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => self.addresses.push(address(bytes)?),
            GeneralName::Invalid(..) => return Err("malformed subjectAltName".to_owned()),
            _ => {}
        }
        Ok(())
    }
}

/// Returns the end of the validity of a certificate in PEM. `None` if there is no certificate.
pub fn expires_at(pem: &[u8]) -> Option<Time> {
    let block = Pem::iter_from_buffer(pem).next()?.ok()?;
    let (_, certificate) = parse_x509_certificate(&block.contents).ok()?;
    Some(Time {
        seconds: certificate.validity().not_after.timestamp(),
        nanos: 0,
    })
}

fn text(value: &AttributeTypeAndValue<'_>) -> Result<String, String> {
    let text = value
        .as_str()
        .map_err(|_| "the subject contains a name that is not text")?;
    Ok(text.to_owned())
}

fn address(bytes: &[u8]) -> Result<IpAddr, String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.map_err(|_| format!("an IP address in the subjectAltName has {} bytes", bytes.len()))
}

/// True if the cluster has a signer of this name.
pub fn is_own_signer(signer: &str) -> bool {
    [CLIENT_SIGNER, NODE_CLIENT_SIGNER, NODE_SERVING_SIGNER].contains(&signer)
}

/// Returns the group in a request whose members have all permissions.
pub fn unrestricted_group(identity: &RequestedIdentity) -> Option<&str> {
    let mut groups = identity.organizations.iter().map(String::as_str);
    groups.find(|group| UNRESTRICTED_GROUPS.contains(group))
}

/// Returns the message about a request for a certificate of a group with all permissions.
pub fn unrestricted_message(signer: &str, group: &str) -> String {
    format!("use of {signer} signer with {group} group is not allowed")
}

/// Checks a request against the rules of one of the [own signers](is_own_signer).
///
/// # Errors
/// The rule that it breaks.
pub fn check(signer: &str, identity: &RequestedIdentity, usages: &[String]) -> Result<(), String> {
    if let Some(group) = unrestricted_group(identity) {
        return Err(unrestricted_message(signer, group));
    }
    if identity.common_name == FRONT_PROXY {
        return Err(format!("the name {FRONT_PROXY} belongs to the API servers"));
    }
    // Every reader of nodes knows the id of an installation. Only a join proves it.
    if identity.has_unit && identity.organizations.iter().any(|group| group == NODE_GROUP) {
        return Err("the subject of a node must have no organizational unit".to_owned());
    }
    match signer {
        CLIENT_SIGNER => check_client_usages(usages),
        NODE_CLIENT_SIGNER => {
            check_node_group(identity)?;
            check_no_names(identity, true)?;
            check_node_name(identity)?;
            check_node_usages(CLIENT_AUTH, usages)
        }
        NODE_SERVING_SIGNER => {
            check_node_group(identity)?;
            if identity.dns_names.is_empty() && identity.addresses.is_empty() {
                return Err("DNS or IP subjectAltName is required".to_owned());
            }
            check_no_names(identity, false)?;
            check_node_usages(SERVER_AUTH, usages)?;
            check_node_name(identity)
        }
        other => Err(format!("unrecognized signerName: {other:?}")),
    }
}

fn check_client_usages(usages: &[String]) -> Result<(), String> {
    let allowed = [DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, CLIENT_AUTH];
    if let Some(usage) = usages.iter().find(|usage| !allowed.contains(&usage.as_str())) {
        return Err(format!("invalid usage for client certificate: {usage}"));
    }
    if !usages.iter().any(|usage| usage == CLIENT_AUTH) {
        return Err(format!("missing required usage for client certificate: {CLIENT_AUTH}"));
    }
    Ok(())
}

fn check_node_group(identity: &RequestedIdentity) -> Result<(), String> {
    if identity.organizations == [NODE_GROUP] {
        Ok(())
    } else {
        Err(format!("subject organization is not {NODE_GROUP}"))
    }
}

fn check_node_name(identity: &RequestedIdentity) -> Result<(), String> {
    if identity.common_name.starts_with(NODE_NAME_PREFIX) {
        Ok(())
    } else {
        Err(format!("subject common name does not begin with {NODE_NAME_PREFIX}"))
    }
}

/// Refuses email addresses and URIs, and for a client's certificate also host names and addresses.
fn check_no_names(identity: &RequestedIdentity, is_client: bool) -> Result<(), String> {
    for (kind, is_present) in [
        ("DNS", is_client && !identity.dns_names.is_empty()),
        ("Email", !identity.email_addresses.is_empty()),
        ("IP", is_client && !identity.addresses.is_empty()),
        ("URI", !identity.uris.is_empty()),
    ] {
        if is_present {
            return Err(format!("{kind} subjectAltNames are not allowed"));
        }
    }
    Ok(())
}

/// A node's certificate has exactly these usages. Only RSA keys need [`KEY_ENCIPHERMENT`].
fn check_node_usages(purpose: &str, usages: &[String]) -> Result<(), String> {
    let mut given: Vec<&str> = usages.iter().map(String::as_str).collect();
    given.sort_unstable();
    let mut required = vec![DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, purpose];
    required.sort_unstable();
    let without_encipherment: Vec<&str> = required
        .iter()
        .copied()
        .filter(|usage| *usage != KEY_ENCIPHERMENT)
        .collect();
    if given == required || given == without_encipherment {
        return Ok(());
    }
    Err(format!("usages did not match [{}]", required.join(" ")))
}

#[cfg(test)]
mod tests {
    use trireme_proto::{api::certificates::v1::CertificateSigningRequest, json::decode_value};

    use super::*;
    use crate::testing::test_data;

    type Change = fn(&mut RequestedIdentity);

    fn node() -> RequestedIdentity {
        RequestedIdentity {
            organizations: vec![NODE_GROUP.to_owned()],
            common_name: "system:node:n1".to_owned(),
            ..RequestedIdentity::default()
        }
    }

    fn usages(list: &[&str]) -> Vec<String> {
        list.iter().map(|usage| (*usage).to_owned()).collect()
    }

    #[test]
    fn a_request_is_read() {
        let ops = crate::by_kind("certificates.k8s.io", "CertificateSigningRequest").expect("served");
        let request: CertificateSigningRequest = decode_value(&test_data(ops)["example"]).expect("an example").value;
        let identity = RequestedIdentity::parse(&request.spec.expect("a spec").request).expect("readable");
        assert_eq!(identity.common_name, "robot");
        assert_eq!(identity.organizations, Vec::<String>::new());
        assert!(RequestedIdentity::parse(b"none").is_err());
    }

    #[test]
    fn no_request_chooses_the_installation_of_a_node() {
        let mut identity = RequestedIdentity {
            has_unit: true,
            ..node()
        };
        let usages = usages(&[CLIENT_AUTH, DIGITAL_SIGNATURE]);
        for signer in [CLIENT_SIGNER, NODE_CLIENT_SIGNER] {
            assert!(check(signer, &identity, &usages).is_err(), "{signer}");
        }
        identity.organizations.clear();
        assert_eq!(check(CLIENT_SIGNER, &identity, &usages), Ok(()));
    }

    #[test]
    fn signers_have_the_rules_of_kubernetes() {
        let client = usages(&[DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, CLIENT_AUTH]);
        let short = usages(&[CLIENT_AUTH, DIGITAL_SIGNATURE]);
        let serving = usages(&[KEY_ENCIPHERMENT, DIGITAL_SIGNATURE, SERVER_AUTH]);
        let named: Change = |identity| identity.dns_names.push("n1".to_owned());
        let addressed: Change = |identity| identity.addresses.push(IpAddr::from([10, 0, 0, 1]));
        let nothing: Change = |_| {};
        let cases: [(&str, Change, &[String], &str); 17] = [
            (CLIENT_SIGNER, nothing, &short, ""),
            (CLIENT_SIGNER, named, &client, ""),
            (
                CLIENT_SIGNER,
                nothing,
                &serving,
                "invalid usage for client certificate: server auth",
            ),
            (
                CLIENT_SIGNER,
                nothing,
                &client[..1],
                "missing required usage for client certificate: client auth",
            ),
            (
                CLIENT_SIGNER,
                |identity| identity.organizations.push("system:masters".to_owned()),
                &client,
                "use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed",
            ),
            (
                CLIENT_SIGNER,
                |identity| identity.organizations = vec!["system:servers".to_owned()],
                &client,
                "use of kubernetes.io/kube-apiserver-client signer with system:servers group is not allowed",
            ),
            (
                CLIENT_SIGNER,
                |identity| identity.common_name = "system:front-proxy".to_owned(),
                &client,
                "the name system:front-proxy belongs to the API servers",
            ),
            (NODE_CLIENT_SIGNER, nothing, &client, ""),
            (NODE_CLIENT_SIGNER, nothing, &short, ""),
            (
                NODE_CLIENT_SIGNER,
                named,
                &client,
                "DNS subjectAltNames are not allowed",
            ),
            (
                NODE_CLIENT_SIGNER,
                addressed,
                &client,
                "IP subjectAltNames are not allowed",
            ),
            (
                NODE_CLIENT_SIGNER,
                |identity| identity.organizations.push("others".to_owned()),
                &client,
                "subject organization is not system:nodes",
            ),
            (
                NODE_CLIENT_SIGNER,
                |identity| identity.common_name = "n1".to_owned(),
                &client,
                "subject common name does not begin with system:node:",
            ),
            (
                NODE_CLIENT_SIGNER,
                nothing,
                &serving,
                "usages did not match [client auth digital signature key encipherment]",
            ),
            (NODE_SERVING_SIGNER, addressed, &serving, ""),
            (
                NODE_SERVING_SIGNER,
                nothing,
                &serving,
                "DNS or IP subjectAltName is required",
            ),
            (
                "example.com/robots",
                nothing,
                &client,
                "unrecognized signerName: \"example.com/robots\"",
            ),
        ];
        for (signer, change, usages, expected) in cases {
            let mut identity = node();
            change(&mut identity);
            let found = check(signer, &identity, usages).err().unwrap_or_default();
            assert_eq!(found, expected, "{signer} {identity:?}");
        }
    }
}
