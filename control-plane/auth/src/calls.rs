//! Table of the roles that may call each gRPC method. Methods that are not in the table are refused.
//!
//! The router checks the table before a service receives the call. Access to an object is decided by
//! [`RequestPermit`](super::RequestPermit).

use trireme_base::status::ApiError;

use super::{Identity, Role};

const ANYONE: &[Role] = &[Role::Admin, Role::Server, Role::Node, Role::User, Role::Anonymous];
const IDENTIFIED: &[Role] = &[Role::Admin, Role::Server, Role::Node, Role::User];
/// Of these, permits decide what they may do.
const USERS: &[Role] = &[Role::Admin, Role::Server, Role::User];
const MEMBERS: &[Role] = &[Role::Admin, Role::Server, Role::Node];
const OPERATORS: &[Role] = &[Role::Admin, Role::Server];
const SERVERS: &[Role] = &[Role::Server];
const ADMINS: &[Role] = &[Role::Admin];
const NODES: &[Role] = &[Role::Node];

/// Services whose methods all permit the same roles.
const SERVICES: &[(&str, &[Role])] = &[
    ("trireme.peer.v1.Peer", SERVERS),
    ("trireme.v1.ServerInternal", SERVERS),
    ("trireme.v1.NodeAgent", NODES),
    // The schedule decides where all data is sent.
    ("trireme.v1.Backups", ADMINS),
    ("trireme.v1.Drills", ADMINS),
    // These return static data, but a stream holds memory for as long as its caller wants.
    ("grpc.health.v1.Health", OPERATORS),
    ("grpc.reflection.v1.ServerReflection", OPERATORS),
    ("grpc.reflection.v1alpha.ServerReflection", OPERATORS),
];

/// The method that probes call, without credentials.
const HEALTH_CHECK: &str = "grpc.health.v1.Health/Check";

/// Roles of single methods.
const METHODS: &[(&str, &[Role])] = &[
    ("trireme.v1.Cluster/Join", ANYONE),
    ("trireme.v1.Cluster/RenewCertificate", MEMBERS),
    ("trireme.v1.Cluster/Status", OPERATORS),
    ("trireme.v1.Cluster/RemoveMember", OPERATORS),
    ("trireme.v1.Cluster/PromoteMember", OPERATORS),
    ("trireme.v1.Cluster/TransferLeadership", OPERATORS),
    // A backup contains all secrets.
    ("trireme.v1.Cluster/Backup", ADMINS),
    ("trireme.v1.Cluster/ClearAlarm", OPERATORS),
    ("trireme.v1.Cluster/CreateToken", OPERATORS),
    ("trireme.v1.Cluster/ListTokens", OPERATORS),
    ("trireme.v1.Cluster/RevokeToken", OPERATORS),
    ("trireme.v1.Cluster/CreateUserCertificate", ADMINS),
    ("trireme.v1.Cluster/RotateTokenKey", ADMINS),
    ("trireme.v1.Cluster/ReadAudit", ADMINS),
    ("trireme.v1.Keys/RotateEncryptionKey", ADMINS),
    ("trireme.v1.Keys/ListEncryptionKeys", ADMINS),
    // With this key, a backup shows all Secrets.
    ("trireme.v1.Keys/GetRecoveryKey", ADMINS),
    ("trireme.v1.Keys/RotateClusterKey", ADMINS),
    ("trireme.v1.Keys/AddClusterKey", SERVERS),
    ("trireme.v1.Keys/ListCertificates", ADMINS),
    ("trireme.v1.Keys/RotateAuthority", ADMINS),
    // An upgrade runs the caller's program on every machine.
    ("trireme.v1.Upgrades/BeginUpgrade", ADMINS),
    ("trireme.v1.Upgrades/ShowUpgrade", ADMINS),
    ("trireme.v1.Upgrades/CancelUpgrade", ADMINS),
    ("trireme.v1.Upgrades/FinalizeUpgrade", ADMINS),
    ("trireme.v1.Upgrades/ReportPrograms", SERVERS),
    ("trireme.v1.Upgrades/PrepareProgram", SERVERS),
    ("trireme.v1.Upgrades/FetchProgram", &[Role::Server, Role::Node]),
    // Every user may know the kinds and their documentation.
    ("trireme.v1.Resources/Discover", IDENTIFIED),
    ("trireme.v1.Resources/Explain", IDENTIFIED),
    // A node may read its own `Node` object, its pods and what these use; the permit checks the names.
    ("trireme.v1.Resources/Get", IDENTIFIED),
    ("trireme.v1.Resources/List", IDENTIFIED),
    ("trireme.v1.Resources/Watch", IDENTIFIED),
    // A node may record events and show its static pods; permit and registry check them.
    ("trireme.v1.Resources/Create", IDENTIFIED),
    ("trireme.v1.Resources/Update", IDENTIFIED),
    ("trireme.v1.Resources/Patch", USERS),
    ("trireme.v1.Resources/Delete", IDENTIFIED),
    ("trireme.v1.Resources/History", USERS),
    ("trireme.v1.Resources/Logs", USERS),
    ("trireme.v1.Resources/OpenStream", USERS),
];

/// Returns the roles that may call the method at `path` (`/package.Service/Method`); none for an unknown method.
#[must_use]
pub fn permitted_roles(path: &str) -> &'static [Role] {
    let method = path.strip_prefix('/').unwrap_or(path);
    if method == HEALTH_CHECK {
        return ANYONE;
    }
    let service = method.split('/').next().unwrap_or_default();
    let by_method = METHODS.iter().find(|(name, _)| *name == method);
    by_method
        .or_else(|| SERVICES.iter().find(|(name, _)| *name == service))
        .map_or(&[], |(_, roles)| roles)
}

/// The caller of a gRPC method, whose role permits the method.
#[derive(Debug, Clone)]
pub struct Caller(Identity);

impl Caller {
    /// Checks that the role of `identity` permits the method at `path`. The router does so once for each call, and attaches the
    /// result to the request.
    ///
    /// # Errors
    /// `Unauthorized` for a client without a certificate, else `Forbidden`.
    pub fn authorize(identity: &Identity, path: &str) -> Result<Self, ApiError> {
        if permitted_roles(path).contains(&identity.role()) {
            return Ok(Self(identity.clone()));
        }
        let method = path.strip_prefix('/').unwrap_or(path);
        Err(match identity.role() {
            Role::Anonymous => ApiError::unauthorized(format!("a client certificate is needed to call {method}")),
            Role::Admin | Role::Server | Role::Node | Role::User | Role::System => ApiError::forbidden(format!(
                "User \"{identity}\" may not call {method}: its role does not admit it"
            )),
        })
    }
}

/// Returns the caller of a gRPC method. A service that is mounted without the router's check therefore refuses all calls.
///
/// # Errors
/// `Unauthorized` if the router has not checked the call.
pub fn caller_of<T>(request: &tonic::Request<T>) -> Result<&Identity, ApiError> {
    match request.extensions().get::<Caller>() {
        Some(Caller(identity)) => Ok(identity),
        None => Err(ApiError::unauthorized("the role of the caller was not checked")),
    }
}

/// Lists every method of the project's services as `/package.Service/Method`.
pub fn all_methods() -> Vec<String> {
    use prost::Message;
    let set = prost_types::FileDescriptorSet::decode(trireme_proto::FILE_DESCRIPTOR_SET).expect("a descriptor set");
    let mut methods = Vec::new();
    for file in set.file.iter().filter(|file| file.package().starts_with("trireme")) {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            methods.extend(service.method.iter().map(|method| format!("/{name}/{}", method.name())));
        }
    }
    methods
}

#[cfg(test)]
mod tests {
    use trireme_pki::Subject;

    use super::*;
    use crate::Peer;

    #[test]
    fn every_method_has_roles_and_every_line_a_method() {
        let methods = all_methods();
        assert!(methods.len() > 20, "{methods:?}");
        for method in &methods {
            assert!(
                !permitted_roles(method).is_empty(),
                "{method} permits no role: give it a line"
            );
        }
        for (line, _) in METHODS {
            assert!(methods.contains(&format!("/{line}")), "{line} is no method");
        }
    }

    #[test]
    fn roles_by_method() {
        let identity = |subject| Peer::for_tests(subject).identity().expect("known").clone();
        let admin = identity(Some(Subject::Admin));
        let server = identity(Some(Subject::Server("s1".into())));
        let node = identity(Some(Subject::Node("n1".into())));
        let nobody = identity(None);
        let user = identity(Some(Subject::User {
            name: "ann".into(),
            groups: vec!["devs".into()],
        }));
        for (path, expected) in [
            ("/trireme.v1.Resources/List", true),
            ("/trireme.v1.Resources/Patch", true),
            ("/trireme.v1.Cluster/RenewCertificate", false),
            ("/trireme.v1.Cluster/Status", false),
            ("/trireme.v1.Cluster/Backup", false),
            ("/trireme.v1.Backups/ListBackups", false),
            ("/trireme.v1.Upgrades/BeginUpgrade", false),
            ("/trireme.v1.Upgrades/FetchProgram", false),
            ("/trireme.v1.Drills/StartDrill", false),
            ("/trireme.v1.Cluster/CreateUserCertificate", false),
            ("/trireme.v1.NodeAgent/Session", false),
            ("/trireme.v1.NodeAgent/CreatePodToken", false),
            ("/trireme.peer.v1.Peer/Append", false),
            ("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", false),
        ] {
            assert_eq!(Caller::authorize(&user, path).is_ok(), expected, "{path}");
        }
        // Columns: admin, server, node, anonymous.
        for (path, expected) in [
            ("/trireme.v1.Cluster/Join", [true, true, true, true]),
            ("/trireme.v1.Cluster/RenewCertificate", [true, true, true, false]),
            ("/trireme.v1.Cluster/Status", [true, true, false, false]),
            ("/trireme.v1.Cluster/CreateToken", [true, true, false, false]),
            ("/trireme.v1.Cluster/RemoveMember", [true, true, false, false]),
            ("/trireme.v1.Cluster/Backup", [true, false, false, false]),
            ("/trireme.v1.Backups/SetBackupSchedule", [true, false, false, false]),
            ("/trireme.v1.Upgrades/BeginUpgrade", [true, false, false, false]),
            ("/trireme.v1.Upgrades/FinalizeUpgrade", [true, false, false, false]),
            ("/trireme.v1.Upgrades/PrepareProgram", [false, true, false, false]),
            ("/trireme.v1.Keys/AddClusterKey", [false, true, false, false]),
            ("/trireme.v1.Upgrades/FetchProgram", [false, true, true, false]),
            ("/trireme.v1.Drills/StartDrill", [true, false, false, false]),
            ("/trireme.v1.Resources/Get", [true, true, true, false]),
            ("/trireme.v1.Resources/List", [true, true, true, false]),
            ("/trireme.v1.Cluster/ReadAudit", [true, false, false, false]),
            ("/trireme.v1.Resources/Create", [true, true, true, false]),
            ("/trireme.v1.Resources/Patch", [true, true, false, false]),
            // Nodes show their static pods as pods.
            ("/trireme.v1.Resources/Delete", [true, true, true, false]),
            ("/trireme.v1.NodeAgent/Session", [false, false, true, false]),
            ("/trireme.v1.NodeAgent/ReportStatus", [false, false, true, false]),
            (
                "/trireme.v1.ServerInternal/ForwardHeartbeats",
                [false, true, false, false],
            ),
            ("/trireme.peer.v1.Peer/Append", [false, true, false, false]),
            ("/grpc.health.v1.Health/Check", [true, true, true, true]),
            ("/grpc.health.v1.Health/Watch", [true, true, false, false]),
            (
                "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
                [true, true, false, false],
            ),
            ("/trireme.v1.Resources/Unheard", [false, false, false, false]),
            ("/other.Service/Method", [false, false, false, false]),
        ] {
            let actual = [&admin, &server, &node, &nobody].map(|identity| Caller::authorize(identity, path).is_ok());
            assert_eq!(actual, expected, "{path}");
        }
    }
}
