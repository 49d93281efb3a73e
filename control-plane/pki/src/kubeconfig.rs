//! Creates the administrator's kubeconfig.

use trireme_client::{Identity, Kubeconfig};

use super::IssuedIdentity;

/// Name of the cluster and the context in the file.
const CLUSTER_NAME: &str = "trireme";
/// Name of the user in the file.
const USER_NAME: &str = "admin";

/// Creates an administrator's kubeconfig. `servers` lists all API addresses (`host:port`), and `ca_pem` the trusted
/// authorities.
#[must_use]
pub fn admin_kubeconfig(servers: &[String], ca_pem: &str, identity: &IssuedIdentity) -> Kubeconfig {
    Kubeconfig::new(CLUSTER_NAME, USER_NAME, servers, ca_pem, &identity.clone().into())
}

impl From<IssuedIdentity> for Identity {
    fn from(issued: IssuedIdentity) -> Self {
        Self {
            cert_pem: issued.certificate_pem,
            key_pem: issued.key_pem,
        }
    }
}
