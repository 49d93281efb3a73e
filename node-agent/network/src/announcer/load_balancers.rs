//! Claims the LoadBalancer addresses that the servers assign to this node.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::{Announcer, CONFIRMATION_LIFETIME, Claim, Claims, LIFETIME_SECONDS, remove_where};
use crate::state::{Key, NetworkState, SharedNetwork};

/// `valid_lft` of an address without a standby node, in seconds. It outlasts an agent restart, and ends about when the servers
/// declare the node dead.
const LIFETIME_WITHOUT_STANDBY_SECONDS: u32 = 15;

/// Runs until it is dropped. The addresses then stay for their lifetime. Those that never expire are recorded in `file`.
pub(crate) async fn run(node: String, network: SharedNetwork, file: PathBuf) {
    network.reached(1).await;
    let announcer = match Announcer::start(watch::Sender::default()) {
        Ok(announcer) => announcer,
        Err(error) => return tracing::error!(%error, "cannot announce LoadBalancer addresses; restart the agent"),
    };
    let mut subscription = network.subscribe();
    let mut claims = claims_of(&network.read(), &node);
    let mut recorded = read(&file);
    // Earlier versions did not mark their addresses as virtual.
    let kept = permanent(&claims);
    remove_where(|local| recorded.contains(&local.address) && !(local.is_virtual && kept.contains(&local.address)));
    loop {
        if recorded != permanent(&claims) {
            recorded = permanent(&claims);
            let lines: Vec<String> = recorded.iter().map(ToString::to_string).collect();
            if let Err(error) = std::fs::write(&file, lines.join("\n")) {
                tracing::warn!(file = %file.display(), %error, "cannot record the LoadBalancer addresses");
            }
        }
        claims.confirmed = network.is_current().then(Instant::now);
        announcer.set(claims.clone());
        if let Ok(changes) = timeout(CONFIRMATION_LIFETIME / 2, subscription.changed()).await
            && (changes.all || changes.keys.iter().any(|key| matches!(key, Key::Node(_))))
        {
            claims = claims_of(&network.read(), &node);
        }
    }
}

/// Removes the addresses that a stopped agent has left, and that do not expire.
pub(crate) fn remove(file: &Path) {
    let recorded = read(file);
    remove_where(|local| recorded.contains(&local.address));
    let _ = std::fs::remove_file(file);
}

fn read(file: &Path) -> BTreeSet<IpAddr> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

fn permanent(claims: &Claims) -> BTreeSet<IpAddr> {
    let chosen = claims
        .addresses
        .iter()
        .filter(|(_, claim)| claim.lifetime_seconds == u32::MAX);
    chosen.map(|(address, _)| *address).collect()
}

fn claims_of(state: &NetworkState, name: &str) -> Claims {
    let Some(node) = state.nodes.get(name) else {
        return Claims::default();
    };
    let designated = node.announced_addresses.iter().map(|address| (address, &0));
    let addresses = designated.chain(&node.standby_addresses).filter_map(|(address, rank)| {
        let lifetime_seconds = if state
            .nodes
            .values()
            .any(|node| node.standby_addresses.contains_key(address))
        {
            LIFETIME_SECONDS
        } else if state.nodes.len() > 1 {
            LIFETIME_WITHOUT_STANDBY_SECONDS
        } else {
            u32::MAX
        };
        Some((
            address.parse().ok()?,
            Claim {
                rank: Some(*rank),
                lifetime_seconds,
                detects_conflicts: false,
            },
        ))
    });
    Claims {
        link: node.addresses.iter().find_map(|address| address.parse().ok()),
        addresses: addresses.collect(),
        confirmed: None,
    }
}
