//! Values that take the place of those in a kubeconfig, as flags of a command give them.

use super::{Cluster, Kubeconfig, KubeconfigError, NamedCluster, NamedContext, NamedUser, User, missing};

/// Name of the context with the other values.
const CHOSEN: &str = "chosen";

/// Values for [`Kubeconfig::with`]. Names of files must be absolute.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// Context to use instead of the current one.
    pub context: Option<String>,
    /// Name of the cluster's entry.
    pub cluster: Option<String>,
    /// Name of the user's entry.
    pub user: Option<String>,
    /// File with the certificate of the cluster's authority.
    pub certificate_authority: Option<String>,
    /// Name in the servers' certificates.
    pub tls_server_name: Option<String>,
    /// File with the user's certificate.
    pub client_certificate: Option<String>,
    /// File with the key of the user's certificate.
    pub client_key: Option<String>,
    /// Bearer token of the user.
    pub token: Option<String>,
}

impl Overrides {
    /// Returns true if nothing but the context is chosen.
    fn has_only_context(&self) -> bool {
        let context = self.context.clone();
        *self
            == Self {
                context,
                ..Self::default()
            }
    }

    fn change_cluster(&self, cluster: &mut Cluster) {
        if let Some(file) = &self.certificate_authority {
            cluster.certificate_authority.clone_from(file);
            cluster.certificate_authority_data.clear();
        }
        if let Some(name) = &self.tls_server_name {
            cluster.tls_server_name.clone_from(name);
        }
    }

    fn change_user(&self, user: &mut User) {
        if let Some(token) = &self.token {
            // Servers prefer a certificate, so the token must be the only credential.
            *user = User {
                token: token.clone(),
                acts_as: user.acts_as.clone(),
                ..User::default()
            };
        }
        if let Some(file) = &self.client_certificate {
            user.client_certificate.clone_from(file);
            user.client_certificate_data.clear();
        }
        if let Some(file) = &self.client_key {
            user.client_key.clone_from(file);
            user.client_key_data.clear();
        }
    }
}

impl Kubeconfig {
    /// Returns the kubeconfig with other values in the chosen context, which becomes the current one. If the overrides say
    /// everything that is needed, the kubeconfig can be empty.
    ///
    /// # Errors
    /// [`KubeconfigError::Missing`] if an override names an entry that does not exist.
    pub fn with(mut self, overrides: &Overrides) -> Result<Self, KubeconfigError> {
        if let Some(name) = &overrides.context {
            self.context(Some(name))?;
            self.current_context.clone_from(name);
        }
        if overrides.has_only_context() {
            return Ok(self);
        }
        let mut context = self.context(None).cloned().unwrap_or_default();
        if let Some(name) = &overrides.cluster {
            context.cluster.clone_from(name);
        }
        if let Some(name) = &overrides.user {
            context.user.clone_from(name);
        }
        let mut cluster = match self.clusters.iter().find(|entry| entry.name == context.cluster) {
            Some(entry) => entry.clone(),
            None if overrides.cluster.is_some() => return Err(missing("has no cluster", &context.cluster)),
            None => NamedCluster::default(),
        };
        overrides.change_cluster(&mut cluster.cluster);
        let mut user = match self.users.iter().find(|entry| entry.name == context.user) {
            Some(entry) => entry.clone(),
            None if overrides.user.is_some() => return Err(missing("has no user", &context.user)),
            None => NamedUser::default(),
        };
        overrides.change_user(&mut user.user);
        self.clusters = vec![cluster];
        self.users = vec![user];
        self.contexts = vec![NamedContext {
            name: CHOSEN.to_owned(),
            context,
        }];
        CHOSEN.clone_into(&mut self.current_context);
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use crate::config::Identity;

    fn sample() -> Kubeconfig {
        let identity = Identity {
            cert_pem: "cert".to_owned(),
            key_pem: "key".to_owned(),
        };
        Kubeconfig::new("trireme", "admin", &["127.0.0.1:6443".to_owned()], "ca", &identity)
    }

    #[test]
    fn flags_take_the_place_of_entries() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("other.crt");
        std::fs::write(&path, "other ca").unwrap();
        let token = Overrides {
            token: Some("t".to_owned()),
            certificate_authority: Some(path.display().to_string()),
            ..Overrides::default()
        };
        for config in [sample(), Kubeconfig::default()] {
            let access = config.with(&token).unwrap().access(None, directory.path()).unwrap();
            assert_eq!(access.config.ca_pem, "other ca");
            assert!(access.config.identity.is_none());
            assert_eq!(access.config.bearer.unwrap().header().unwrap(), "Bearer t");
        }
    }

    #[test]
    fn entries_can_be_named() {
        let named = |user: &str| Overrides {
            user: Some(user.to_owned()),
            ..Overrides::default()
        };
        assert!(sample().with(&named("admin")).is_ok());
        let error = sample().with(&named("ann")).unwrap_err();
        assert_eq!(error.to_string(), "the kubeconfig has no user \"ann\"");
        assert_eq!(sample().with(&Overrides::default()).unwrap(), sample());
    }
}
