//! Limits the work that DNS clients have under way, so that one pod cannot take the node's DNS from the others.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use trireme_node_base::limits;

/// Counts queries or connections by client.
#[derive(Clone, Debug, Default)]
pub(super) struct Permits(Arc<Mutex<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    all: usize,
    by_client: BTreeMap<IpAddr, Client>,
}

#[derive(Debug, Default)]
struct Client {
    permits: usize,
    queue: Arc<tokio::sync::Mutex<()>>,
}

/// One query or connection. It counts until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    counts: Arc<Mutex<Counts>>,
    client: IpAddr,
    queue: Arc<tokio::sync::Mutex<()>>,
}

impl Permits {
    /// Returns `None` if the client, or all together, have as many as they may.
    pub(super) fn take(&self, client: IpAddr) -> Option<Permit> {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = counts.by_client.get(&client).map_or(0, |known| known.permits);
        let part = if counts.all < limits::DNS_QUERIES_MAX / 2 {
            limits::DNS_QUERIES_PER_CLIENT_MAX
        } else {
            limits::DNS_QUERIES_PER_CLIENT_MIN
        };
        if counts.all >= limits::DNS_QUERIES_MAX || own >= part {
            return None;
        }
        counts.all += 1;
        let known = counts.by_client.entry(client).or_default();
        known.permits += 1;
        Some(Permit {
            counts: Arc::clone(&self.0),
            client,
            queue: Arc::clone(&known.queue),
        })
    }
}

impl Permit {
    /// Returns when the client's next query may be answered. Only one of its queries is ready to run at a time, and it runs after
    /// all other tasks. So the runtime serves the clients in turn, however many queries one of them sends.
    pub(super) async fn wait_for_turn(&self) {
        let _first = self.queue.lock().await;
        tokio::task::yield_now().await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        counts.all -= 1;
        match counts.by_client.get_mut(&self.client) {
            Some(known) if known.permits > 1 => known.permits -= 1,
            _ => {
                counts.by_client.remove(&self.client);
            }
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

#[cfg(test)]
#[tokio::test]
async fn a_query_does_not_wait_for_the_backlog_of_another_client() {
    let permits = Permits::default();
    let order: Arc<Mutex<Vec<u8>>> = Arc::default();
    let mut queries = tokio::task::JoinSet::new();
    for last in [1_u8; 20].into_iter().chain([2]) {
        let (permit, order) = (permits.take([10, 0, 0, last].into()).unwrap(), Arc::clone(&order));
        queries.spawn(trireme_task::boxed(async move {
            permit.wait_for_turn().await;
            order.lock().unwrap().push(last);
        }));
    }
    queries.join_all().await;
    assert!(order.lock().unwrap()[..3].contains(&2));
}
