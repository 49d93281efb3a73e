//! Maintains this server's membership: promotes it to a voter, publishes new servers, and renews its certificate.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    pin::pin,
    sync::Arc,
};

use tokio::{sync::watch, task::JoinSet, time::MissedTickBehavior};
use trireme_base::{
    environment::Environment,
    limits::{CERTIFICATE_CHECK_PERIOD, PROMOTION_RETRY},
    status::ApiError,
};
use trireme_cluster::{nodes::role, peers::ServerList};
use trireme_pki::{Authorities, CertificateSource, Profile, has_names, renewal_due};
use trireme_registry::world_cache::WorldCache;
use trireme_store::{Member, MembershipError, Store};
use trireme_world::network::well_known;

use super::{
    Server, ServerError,
    admin_access::AdminAccess,
    directory::{ServerDirectory, save_certificate},
};

/// Starts the tasks.
pub(super) fn spawn(
    tasks: &mut JoinSet<Result<(), ServerError>>,
    server_dir: &ServerDirectory,
    server: &Server,
    api_port: u16,
    certificates: Arc<CertificateSource>,
    environment: Environment,
) {
    let authorities = server.authorities.clone();
    let admin_access = Arc::new(AdminAccess::new(server_dir, authorities.clone(), environment.clone()));
    tasks.spawn(trireme_task::boxed(follow_members(
        server.store.clone(),
        server.servers.clone(),
        admin_access.clone(),
        server.virtual_ip.subscribe(),
        api_port,
    )));
    let renewal = Renewal {
        directory: server_dir.directory().to_owned(),
        authorities,
        certificates,
        certificate_pem: server_dir.certificate_pem.clone(),
        profile: server_dir.identity.profile(),
        api_names: Vec::new(),
        virtual_ip: server.virtual_ip.subscribe(),
        admin_access,
        environment,
    };
    tasks.spawn(trireme_task::boxed(renewal.run(server.world.clone())));
    let (cluster_id, store) = (server_dir.identity.cluster_id.clone(), server.store.clone());
    let (registry, world, sessions) = (server.registry.clone(), server.world.clone(), server.sessions.clone());
    tasks.spawn(trireme_task::boxed(async move {
        match role::run(&cluster_id, &store, &registry, &world, &sessions).await {}
    }));
    let (store, registry, founder) = (
        server.store.clone(),
        server.registry.clone(),
        server_dir.identity.founder,
    );
    tasks.spawn(trireme_task::boxed(async move {
        become_voter(&store).await;
        if founder {
            let create = async || {
                registry.bootstrap().await?;
                registry.store_network_settings().await
            };
            while let Err(error) = create().await {
                tracing::debug!(%error, "cannot create the initial objects; retrying");
                tokio::time::sleep(PROMOTION_RETRY).await;
            }
        }
        // The work is done, but the end of a task would stop the server.
        std::future::pending().await
    }));
}

/// Requests to become a voter until this server is one. The leader waits only one round for each request, because other
/// membership changes wait meanwhile.
async fn become_voter(store: &Store) {
    let own = store.server_id();
    let mut last_refusal = String::new();
    while !store.members().iter().any(|member| member.id == own && member.voter) {
        match store.promote_ready(own).await {
            Ok(()) => continue,
            Err(MembershipError::Refused(reason)) if reason != last_refusal => {
                tracing::info!(reason, "not a voter yet; retrying");
                last_refusal = reason;
            }
            Err(error) => tracing::debug!(error = %ApiError::from(error), "not a voter yet; retrying"),
        }
        tokio::time::sleep(PROMOTION_RETRY).await;
    }
}

/// Updates the addresses of all servers for agents and for the administrator's kubeconfig. Only the kubeconfig gets the
/// virtual IP, as its first address: agents must reach servers that have no quorum.
async fn follow_members(
    store: Arc<Store>,
    servers: Arc<ServerList>,
    admin_access: Arc<AdminAccess>,
    mut virtual_ip: watch::Receiver<Option<IpAddr>>,
    api_port: u16,
) -> Result<(), ServerError> {
    let mut members = store.members_watch();
    let mut written = servers.get();
    loop {
        let addresses = api_addresses(&members.borrow_and_update());
        if !addresses.is_empty() && servers.get() != addresses {
            servers.set(addresses.clone());
        }
        let first = virtual_ip
            .borrow_and_update()
            .map(|address| SocketAddr::new(address, api_port).to_string());
        let endpoints = [first.as_slice(), &addresses].concat();
        if !addresses.is_empty() && written != endpoints {
            written = endpoints;
            if let Err(error) = admin_access.set_servers(&written) {
                tracing::warn!(%error, "cannot write the server addresses to admin.kubeconfig");
            }
        }
        let changed = tokio::select! {
            changed = members.changed() => changed,
            Ok(()) = virtual_ip.changed() => Ok(()),
        };
        if changed.is_err() {
            return Err(ServerError::Ended {
                what: "following the members",
                why: "store stopped".into(),
            });
        }
    }
}

fn api_addresses(members: &[Member]) -> Vec<String> {
    members
        .iter()
        .filter(|member| !member.api_address.is_empty())
        .map(|member| member.api_address.clone())
        .collect()
}

/// Waits until the network's settings are known. Returns the names by which pods reach the API servers.
async fn api_names(world: Arc<WorldCache>, environment: Environment) -> Vec<String> {
    loop {
        let names = world.read(|world| {
            well_known::can_begin(world, environment.now())
                .then(|| trireme_world::network::settings::of(world).api_names())
        });
        if let Some(names) = names {
            return names;
        }
        tokio::time::sleep(PROMOTION_RETRY).await;
    }
}

/// Renews the certificates of this server and of the administrator. The server holds the CA's key, so no other server
/// is involved.
struct Renewal {
    directory: PathBuf,
    authorities: Arc<Authorities>,
    certificates: Arc<CertificateSource>,
    certificate_pem: String,
    profile: Profile,
    /// Names by which pods reach the API servers; empty until they are known.
    api_names: Vec<String>,
    virtual_ip: watch::Receiver<Option<IpAddr>>,
    admin_access: Arc<AdminAccess>,
    environment: Environment,
}

impl Renewal {
    async fn run(mut self, world: Arc<WorldCache>) -> Result<(), ServerError> {
        let mut ticks = tokio::time::interval(CERTIFICATE_CHECK_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut names = pin!(api_names(world, self.environment.clone()));
        let mut authorities = self.authorities.subscribe();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Ok(()) = authorities.changed() => {}
                Ok(()) = self.virtual_ip.changed() => {}
                names = &mut names, if self.api_names.is_empty() => self.api_names = names,
            }
            match self.renew_if_due() {
                Ok(false) => {}
                Ok(true) => tracing::info!("renewed this server's certificate"),
                Err(error) => tracing::error!(%error, "cannot renew this server's certificate"),
            }
            match self.admin_access.renew_if_due() {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!("renewed the certificate in admin.kubeconfig; replace copies of this file");
                }
                Err(error) => tracing::warn!(%error, "cannot renew the certificate in admin.kubeconfig"),
            }
        }
    }

    fn renew_if_due(&mut self) -> Result<bool, ServerError> {
        let now = self.environment.timestamp();
        let authority = self.authorities.present().presented.clone();
        let is_own = self.certificates.authority().as_ref() == Some(authority.certificate_der());
        let mut names = self.api_names.clone();
        names.extend(self.virtual_ip.borrow().map(|address| address.to_string()));
        if is_own && !renewal_due(&self.certificate_pem, &authority, now)? && has_names(&self.certificate_pem, &names)?
        {
            return Ok(false);
        }
        let profile = self.profile.clone().also_named(&names);
        let issued = authority.issue_with_key(&profile, self.environment.bytes(), now)?;
        save_certificate(&self.directory, &issued.certificate_pem, &issued.key_pem)?;
        self.certificates.replace(&issued.certificate_pem, &issued.key_pem)?;
        self.certificate_pem = issued.certificate_pem;
        Ok(true)
    }
}
