//! Checks a new virtual IP, and connects a server to the announcer that agents use for LoadBalancer addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};

use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_client::Kubeconfig;
use trireme_control_plane::server::VirtualIpChannels;
use trireme_control_plane::{ServerConfig, Start};
use trireme_network::announcer::{self, Announcer, Claim, Claims, LIFETIME_SECONDS};

/// Passes a server's claims to an announcer.
pub(crate) fn announce(channels: &VirtualIpChannels) -> io::Result<()> {
    let announcer = Announcer::start(channels.held.clone())?;
    let mut claims = channels.claim.subscribe();
    trireme_task::spawn(async move {
        while claims.changed().await.is_ok() {
            announcer.set(claims.borrow().map_or_else(Claims::default, |own| {
                let claim = Claim {
                    rank: own.rank,
                    lifetime_seconds: LIFETIME_SECONDS,
                    detects_conflicts: true,
                };
                Claims {
                    link: Some(own.address),
                    addresses: [(own.address, claim)].into(),
                    confirmed: own.confirmed,
                }
            }));
        }
    });
    Ok(())
}

/// Checks `--virtual-ip`, unless the cluster has that address already. A join compares it with the cluster's.
pub(crate) async fn check_flag(config: &ServerConfig) -> Result<(), Failure> {
    let Some(address) = config.settings.virtual_ip() else {
        return Ok(());
    };
    if config.listen.ip().is_loopback() {
        let failure = Failure::usage("a server that listens on loopback cannot have a virtual IP");
        return Err(failure.help("omit --listen or --virtual-ip"));
    }
    let stored = Kubeconfig::read(&config.data_dir.join("admin.kubeconfig"));
    let stored = stored.and_then(|stored| stored.access(None, &config.data_dir));
    let endpoint = SocketAddr::new(address, config.listen.port()).to_string();
    let is_known =
        stored.is_ok_and(|access| matches!(&access.config.endpoints[..], [first, _, ..] if *first == endpoint));
    if is_known || matches!(config.start, Start::Join { .. }) {
        return Ok(());
    }
    check(address).await
}

/// Checks from this host that the address is on its link and unused.
pub(crate) async fn check(address: IpAddr) -> Result<(), Failure> {
    announcer::check_unused(address).await.map_err(|error| {
        let help = match error.kind() {
            io::ErrorKind::AddrInUse => "choose an unused address outside the DHCP range",
            io::ErrorKind::PermissionDenied => "run this as root, or with CAP_NET_ADMIN and CAP_NET_RAW",
            _ => "choose an unused address in the servers' subnet, and run this on a server's host",
        };
        Failure::new(Exit::Local, format!("cannot use {address} as the virtual IP: {error}")).help(help)
    })
}
