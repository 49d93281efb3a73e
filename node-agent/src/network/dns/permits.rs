//! Limits the work that DNS clients have under way, so that one pod cannot take the node's DNS from the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use crate::limits;

/// Counts queries or connections by client.
#[derive(Debug, Default)]
pub(super) struct Permits(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_client: BTreeMap<IpAddr, usize>,
}

/// One query or connection. It counts until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    counts: Arc<Mutex<Counts>>,
    client: IpAddr,
}

impl Permits {
    /// Returns `None` if the client, or all together, have as many as they may.
    pub(super) fn take(&self, client: IpAddr) -> Option<Permit> {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = counts.by_client.get(&client).copied().unwrap_or(0);
        let part = if counts.all < limits::DNS_QUERIES_MAX / 2 {
            limits::DNS_QUERIES_PER_CLIENT_MAX
        } else {
            limits::DNS_QUERIES_PER_CLIENT_MIN
        };
        if counts.all >= limits::DNS_QUERIES_MAX || own >= part {
            return None;
        }
        counts.all += 1;
        counts.by_client.insert(client, own + 1);
        Some(Permit {
            counts: Arc::clone(&self.0),
            client,
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        counts.all -= 1;
        if let Some(own @ 2..) = counts.by_client.remove(&self.client) {
            counts.by_client.insert(self.client, own - 1);
        }
    }
}

#[cfg(test)]
#[test]
fn a_client_gets_only_its_part() {
    let permits = Permits::default();
    let take_all = |last: u8| -> Vec<Permit> { std::iter::from_fn(|| permits.take([10, 0, 0, last].into())).collect() };
    let taken: Vec<Vec<Permit>> = (0..=255).map(take_all).collect();
    assert_eq!(
        [taken[0].len(), taken[1].len()],
        [limits::DNS_QUERIES_PER_CLIENT_MAX; 2]
    );
    assert_eq!(taken[255].len(), limits::DNS_QUERIES_PER_CLIENT_MIN);
    assert!(taken.iter().map(Vec::len).sum::<usize>() <= limits::DNS_QUERIES_MAX);
    drop(taken);
    assert!(permits.0.lock().unwrap().by_client.is_empty());
    assert_eq!(take_all(0).len(), limits::DNS_QUERIES_PER_CLIENT_MAX);
}
