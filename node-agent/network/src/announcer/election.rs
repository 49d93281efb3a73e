//! Decides whether this host holds a virtual address, from its claim and from what it hears on the link. Pure.
//!
//! Time is counted in ticks of [`TICK`], so a stall of this process never looks like silence on the link.

use std::time::Duration;

/// Period of [`Election::tick`].
pub(super) const TICK: Duration = Duration::from_millis(100);
/// Period of lifetime renewals, in ticks.
const RENEWAL_TICKS: u64 = 5;
/// Period of announcements, in ticks.
const ANNOUNCEMENT_TICKS: u64 = 20;
/// For this many ticks a new holder announces with each renewal: the previous holder's kernel may still reply.
const TAKEOVER_TICKS: u64 = 30;
/// Ticks without an announcement after which the holder is probed.
const OVERDUE_TICKS: u64 = ANNOUNCEMENT_TICKS + 2;
/// Period of probes, in ticks.
pub(super) const PROBE_TICKS: u64 = 2;
/// Ticks of unanswered probes after which an address is free: twice a round trip of 400 ms.
pub(super) const FREE_TICKS: u64 = 8;
/// Additional ticks per rank, in which the announcement of a lower rank arrives.
const RANK_TICKS: u64 = 4;

/// A frame by which another host shows that it has the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// Sent by a running announcer.
    Announcement,
    /// Sent by a kernel or an ARP proxy.
    Reply,
}

/// This host's right to an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Takes the address from other announcers, and defends it.
    Owner,
    /// Takes the address if it is free, lower ranks first. Keeps it until another host announces it.
    Standby(u32),
    /// Only listens.
    Observer,
}

/// Work of one tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Probe,
    Renew,
    RenewAndAnnounce,
}

/// State of one address.
#[derive(Debug)]
pub(super) struct Election {
    /// Ticks since this host took the address.
    held: Option<u64>,
    /// Ticks since another host announced it.
    quiet: u64,
    /// Ticks of probing since the last reply.
    unanswered: u64,
    /// The address is known not to be that of a host outside the cluster.
    is_verified: bool,
}

impl Election {
    pub(super) fn new(is_verified: bool) -> Self {
        Self {
            held: None,
            quiet: OVERDUE_TICKS,
            unanswered: 0,
            is_verified,
        }
    }

    pub(super) fn is_held(&self) -> bool {
        self.held.is_some()
    }

    /// True if a host keeps replying for the address, and has never announced it.
    pub(super) fn is_foreign(&self) -> bool {
        !self.is_verified && self.quiet > OVERDUE_TICKS + TAKEOVER_TICKS && self.unanswered < FREE_TICKS
    }

    pub(super) fn hear(&mut self, heard: Heard) {
        self.unanswered = 0;
        if heard == Heard::Announcement {
            // An owner takes the address again in the same tick.
            (self.held, self.quiet, self.is_verified) = (None, 0, true);
        }
    }

    /// Advances to tick `now`. Periodic work of all addresses falls on the same ticks.
    pub(super) fn tick(&mut self, now: u64, role: Role) -> Option<Action> {
        let rank = match role {
            Role::Owner => 0,
            Role::Standby(rank) => u64::from(rank),
            Role::Observer => {
                (self.held, self.unanswered) = (None, 0);
                return None;
            }
        };
        self.quiet += 1;
        if let Some(held) = &mut self.held {
            *held += 1;
            let is_due = *held <= TAKEOVER_TICKS || now.is_multiple_of(ANNOUNCEMENT_TICKS);
            let action = if is_due {
                Action::RenewAndAnnounce
            } else {
                Action::Renew
            };
            return now.is_multiple_of(RENEWAL_TICKS).then_some(action);
        }
        if (role == Role::Owner && self.is_verified) || self.unanswered >= FREE_TICKS + rank * RANK_TICKS {
            (self.held, self.is_verified) = (Some(0), true);
            return Some(Action::RenewAndAnnounce);
        }
        if self.quiet <= OVERDUE_TICKS {
            return None;
        }
        self.unanswered += 1;
        now.is_multiple_of(PROBE_TICKS).then_some(Action::Probe)
    }
}

#[cfg(test)]
mod tests {
    use super::Role::{Observer, Owner, Standby};
    use super::*;

    /// Three hosts on a link with a round trip of 400 ms. Their kernels reply for 2.3 s after a renewal.
    struct Simulation {
        now: u64,
        hosts: [Election; 3],
        expiries: [u64; 3],
        /// Tick of arrival, receiver and frame.
        frames: Vec<(u64, usize, Heard)>,
        loses_announcements: bool,
    }

    impl Simulation {
        fn new(is_verified: bool) -> Self {
            let hosts = [is_verified; 3].map(Election::new);
            Self {
                now: 0,
                hosts,
                expiries: [0; 3],
                frames: Vec::new(),
                loses_announcements: false,
            }
        }

        /// Returns the sequence of holder sets. A host without a role hangs.
        fn run(&mut self, ticks: u64, roles: [Option<Role>; 3]) -> Vec<Vec<usize>> {
            let mut history: Vec<Vec<usize>> = (0..ticks).map(|_| self.tick(roles)).collect();
            history.dedup();
            history
        }

        fn tick(&mut self, roles: [Option<Role>; 3]) -> Vec<usize> {
            self.now += 1;
            let now = self.now;
            for (own, role) in roles.into_iter().enumerate() {
                let Some(role) = role else { continue };
                for (_, _, heard) in self.frames.extract_if(.., |(at, to, _)| *at <= now && *to == own) {
                    self.hosts[own].hear(heard);
                }
                let action = self.hosts[own].tick(now, role);
                if self.hosts[own].is_held() && action.is_some() {
                    self.expiries[own] = now + 23;
                }
                for other in (0..3).filter(|other| *other != own) {
                    if action == Some(Action::Probe) && self.expiries[other] > now + 2 {
                        self.frames.push((now + 4, own, Heard::Reply));
                    } else if action == Some(Action::RenewAndAnnounce) && !self.loses_announcements {
                        self.frames.push((now + 2, other, Heard::Announcement));
                    }
                }
            }
            (0..3)
                .filter(|host| self.hosts[*host].is_held() && self.expiries[*host] > now)
                .collect()
        }
    }

    const HEALTHY: [Option<Role>; 3] = [Some(Owner), Some(Standby(1)), Some(Standby(2))];

    #[test]
    fn one_standby_takes_over_after_the_address_has_expired() {
        for phase in 0..ANNOUNCEMENT_TICKS {
            for (first, successor) in [(Some(Standby(1)), 1), (None, 2), (Some(Observer), 2)] {
                let mut link = Simulation::new(true);
                assert_eq!(link.run(100 + phase, HEALTHY), [[0]]);
                assert_eq!(
                    link.run(45, [None, first, Some(Standby(2))]),
                    [vec![0], vec![], vec![successor]]
                );
                link.run(5, HEALTHY);
                assert_eq!(link.run(100, HEALTHY), [[0]], "the owner is back");
            }
        }
    }

    #[test]
    fn an_address_stays_without_a_control_plane_and_without_announcements() {
        let mut link = Simulation::new(true);
        link.run(100, HEALTHY);
        link.loses_announcements = true;
        assert_eq!(link.run(1000, [0, 1, 2].map(|rank| Some(Standby(rank)))), [[0]]);
    }

    #[test]
    fn an_unconfirmed_holder_yields_to_the_new_owner() {
        let mut link = Simulation::new(true);
        link.run(100, HEALTHY);
        assert_eq!(
            link.run(1000, [Standby(0), Owner, Standby(1)].map(Some)),
            [vec![0, 1], vec![1]]
        );
    }

    #[test]
    fn the_address_of_a_foreign_host_is_not_taken() {
        let (mut link, roles) = (Simulation::new(false), [Some(Owner), Some(Standby(1)), None]);
        link.expiries[2] = 200;
        assert_eq!(link.run(200, roles), [[0; 0]]);
        assert!(link.hosts[0].is_foreign());
        assert_eq!(link.run(100, roles), [vec![], vec![0]]);
    }
}
