//! Holds virtual addresses on the host's link: those of LoadBalancer Services, and the API's virtual IP (ADR 0095).
//!
//! The holder assigns an address to its interface, so the kernel answers ARP and NDP, and renews its `valid_lft`. The address
//! therefore expires if the process dies or hangs. Standby hosts notice that on the link, without the control plane.

mod election;
pub(crate) mod frames;
mod link;
pub(crate) mod load_balancers;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use self::election::{Action, Election, FREE_TICKS, Heard, PROBE_TICKS, Role, TICK};
use self::link::Link;
use crate::pods::netlink::{AssignedAddress, Kernel, PathKind};

/// `valid_lft` of an address that another host can take over, in seconds: four renewal periods.
pub const LIFETIME_SECONDS: u32 = 2;
/// Time for which a confirmation lets a host take an address from another one.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(1);

/// This host's claim to one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Position in the order of succession, 0 for the designated holder. With `None` the host only listens.
    pub rank: Option<u32>,
    /// `valid_lft`, at least [`LIFETIME_SECONDS`]; `u32::MAX` never expires.
    pub lifetime_seconds: u32,
    /// Never take the address from a host that does not announce it. This delays its first use by 1 s.
    pub detects_conflicts: bool,
}

/// All claims of an [`Announcer`].
#[derive(Clone, Debug, Default)]
pub struct Claims {
    /// Selects the interface: an address that it has, or one on its link.
    pub link: Option<IpAddr>,
    /// Claims by address.
    pub addresses: BTreeMap<IpAddr, Claim>,
    /// When the ranks were last known to be current. For 1 s, rank 0 preempts other holders. After that it keeps its addresses
    /// until another host announces them.
    pub confirmed: Option<Instant>,
}

/// Handle of the thread that holds the addresses, so that a busy runtime delays no renewal. After a drop they expire.
#[derive(Debug)]
pub struct Announcer(mpsc::Sender<Claims>);

impl Announcer {
    /// Starts the thread, in the caller's network namespace. An address leaves `held` 100 ms before it leaves the interface, so
    /// that its connections can be closed.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(held: watch::Sender<BTreeSet<IpAddr>>) -> io::Result<Self> {
        let (sender, updates) = mpsc::channel();
        let worker = Worker {
            held,
            ..Worker::default()
        };
        std::thread::Builder::new()
            .name("announcer".into())
            .spawn(move || worker.run(&updates))?;
        Ok(Self(sender))
    }

    /// Replaces the claims. They take effect within 100 ms.
    pub fn set(&self, claims: Claims) {
        // The thread outlives this handle.
        let _ = self.0.send(claims);
    }
}

#[derive(Default)]
struct Worker {
    claims: Claims,
    elections: BTreeMap<IpAddr, Election>,
    held: watch::Sender<BTreeSet<IpAddr>>,
    /// Addresses to remove in the next tick.
    released: BTreeSet<IpAddr>,
    link: Option<Link>,
    /// The error that was last logged for each address.
    errors: BTreeMap<IpAddr, String>,
}

impl Worker {
    fn run(mut self, updates: &mpsc::Receiver<Claims>) {
        for now in 0.. {
            let next = Instant::now() + TICK;
            self.tick(now);
            if self.elections.is_empty() && self.released.is_empty() {
                self.link = None;
                let Ok(claims) = updates.recv() else { return };
                self.claims = claims;
            }
            loop {
                match updates.recv_timeout(next - Instant::now()) {
                    Ok(claims) => self.claims = claims,
                    Err(RecvTimeoutError::Timeout) => break,
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        }
    }

    fn tick(&mut self, now: u64) {
        std::mem::take(&mut self.released).into_iter().for_each(remove);
        let actions = self.decide(now);
        let held = self.elections.iter().filter(|(_, election)| election.is_held());
        let held: BTreeSet<IpAddr> = held.map(|(address, _)| *address).collect();
        if *self.held.borrow() != held {
            let before = self.held.send_replace(held.clone());
            self.released = &before - &held;
            for address in &self.released {
                tracing::info!(%address, "releasing a virtual address");
            }
            for address in &held - &before {
                tracing::info!(%address, "taking a virtual address");
            }
        }
        if let Some(link) = self.claims.link.filter(|_| !actions.is_empty())
            && let Err(error) = self.act(link, &actions)
        {
            actions.keys().for_each(|address| self.fail(*address, &error));
        }
    }

    fn decide(&mut self, now: u64) -> BTreeMap<IpAddr, Action> {
        let claims = &self.claims;
        self.elections
            .retain(|address, _| claims.addresses.contains_key(address));
        self.errors.retain(|address, _| claims.addresses.contains_key(address));
        for (_, address, heard) in self.link.iter().flat_map(Link::receive) {
            self.elections
                .entry(address)
                .and_modify(|election| election.hear(heard));
        }
        let is_confirmed = claims.confirmed.is_some_and(|at| at.elapsed() < CONFIRMATION_LIFETIME);
        let actions = claims.addresses.iter().filter_map(|(address, claim)| {
            let role = match claim.rank {
                Some(0) if is_confirmed => Role::Owner,
                Some(rank) => Role::Standby(rank),
                None => Role::Observer,
            };
            let new = || Election::new(!claim.detects_conflicts || is_virtual(*address));
            Some((
                *address,
                self.elections.entry(*address).or_insert_with(new).tick(now, role)?,
            ))
        });
        actions.collect()
    }

    fn act(&mut self, link: IpAddr, actions: &BTreeMap<IpAddr, Action>) -> io::Result<()> {
        let mut kernel = Kernel::open()?;
        let assigned = kernel.assigned_addresses()?;
        let index = interface_of(&mut kernel, &assigned, link)?;
        let link = match self.link.take() {
            Some(link) if actions.values().all(|action| *action == Action::Renew) => Ok(link),
            previous => Link::open(index, previous),
        };
        let opened = || link.as_ref().map_err(|error| io::Error::other(error.to_string()));
        for (&address, &action) in actions {
            let local = assigned.iter().find(|local| local.address == address);
            let mut perform = || match (local, action) {
                // A renewal would make it expire.
                (Some(local), _) if !local.is_virtual => Err(in_use("this host")),
                // Another process of this host holds it, whose frames do not come back from the link.
                (Some(_), Action::Probe) => {
                    self.elections
                        .entry(address)
                        .and_modify(|election| election.hear(Heard::Reply));
                    Ok(())
                }
                (None, Action::Probe) => opened()?.probe(address),
                (_, Action::Renew | Action::RenewAndAnnounce) => {
                    kernel.renew_virtual_address(index, address, self.claims.addresses[&address].lifetime_seconds)?;
                    let link = opened()?;
                    if action == Action::Renew {
                        Ok(())
                    } else {
                        link.announce(address)
                    }
                }
            };
            match perform() {
                Err(error) => self.fail(address, &error),
                Ok(()) if self.elections[&address].is_foreign() => self.warn(address, &in_use("another host")),
                Ok(()) => drop(self.errors.remove(&address)),
            }
        }
        self.link = link.ok();
        Ok(())
    }

    fn fail(&mut self, address: IpAddr, error: &io::Error) {
        // A probe that was not sent does not show that the address is free.
        self.elections
            .entry(address)
            .and_modify(|election| election.hear(Heard::Reply));
        self.warn(address, error);
    }

    fn warn(&mut self, address: IpAddr, error: &io::Error) {
        if self.errors.insert(address, error.to_string()) != Some(error.to_string()) {
            tracing::warn!(%address, %error, "cannot hold a virtual address; retrying");
        }
    }
}

fn in_use(by: &str) -> io::Error {
    io::Error::new(io::ErrorKind::AddrInUse, format!("it is in use by {by}"))
}

/// Returns the index of the interface that has `address`, or has it on its link.
fn interface_of(kernel: &mut Kernel, assigned: &[AssignedAddress], address: IpAddr) -> io::Result<u32> {
    if let Some(local) = assigned.iter().find(|local| local.address == address) {
        return Ok(local.interface);
    }
    let path = kernel.path(address)?.filter(|path| path.kind == PathKind::Direct);
    path.map(|path| path.interface)
        .ok_or_else(|| io::Error::other(format!("{address} is not a host address in a subnet of this host")))
}

fn assigned() -> Vec<AssignedAddress> {
    Kernel::open()
        .and_then(|mut kernel| kernel.assigned_addresses())
        .unwrap_or_default()
}

/// True if an announcer has assigned the address to this host.
fn is_virtual(address: IpAddr) -> bool {
    assigned()
        .iter()
        .any(|local| local.address == address && local.is_virtual)
}

/// Removes an address that an announcer has assigned.
fn remove(address: IpAddr) {
    remove_where(|local| local.address == address && local.is_virtual);
}

fn remove_where(is_chosen: impl Fn(&AssignedAddress) -> bool) {
    for AssignedAddress { interface, address, .. } in assigned().into_iter().filter(is_chosen) {
        if let Err(error) = Kernel::open().and_then(|mut kernel| kernel.remove_address(interface, address)) {
            tracing::warn!(%address, %error, "cannot remove a virtual address");
        }
    }
}

/// Returns `source`, or if that is a virtual address, the closest real one of its interface. The kernel chooses a virtual
/// address as the source of connections to that address.
pub fn real_address(source: IpAddr) -> IpAddr {
    let assigned = assigned();
    let Some(held) = assigned
        .iter()
        .find(|local| local.address == source && local.is_virtual)
    else {
        return source;
    };
    let real = assigned
        .iter()
        .filter(|local| local.interface == held.interface && !local.is_virtual);
    let distances = real.filter_map(|local| match (local.address, source) {
        (IpAddr::V4(one), IpAddr::V4(other)) => Some((u128::from(one.to_bits() ^ other.to_bits()), local.address)),
        (IpAddr::V6(one), IpAddr::V6(other)) => Some((one.to_bits() ^ other.to_bits(), local.address)),
        _ => None,
    });
    distances.min().map_or(source, |(_, address)| address)
}

/// Checks that `address` is on a link of this host, and that no host has it. Takes about 1 s, and changes nothing.
///
/// # Errors
/// `AddrInUse` with the user's MAC address; `PermissionDenied` without `CAP_NET_RAW`; another kind if it is on no link.
pub async fn check_unused(address: IpAddr) -> io::Result<()> {
    let mut kernel = Kernel::open()?;
    if kernel.addresses()?.iter().any(|(_, local)| *local == address) {
        return Err(in_use("this host"));
    }
    let link = Link::open(interface_of(&mut kernel, &[], address)?, None)?;
    for now in 0..FREE_TICKS {
        if now.is_multiple_of(PROBE_TICKS) {
            link.probe(address)?;
        }
        tokio::time::sleep(TICK).await;
        if let Some((mac, ..)) = link.receive().find(|(_, claimed, _)| *claimed == address) {
            let mac = mac.map(|byte| format!("{byte:02x}")).join(":");
            return Err(in_use(&format!("the host with MAC address {mac}")));
        }
    }
    Ok(())
}
