//! Background work beside the clients: compactions, membership changes and leadership transfers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use trireme_kv::Kv;
use trireme_store::{MembershipError, Store};

use super::{client::Shared, net::MachineId, server::Access, stream::node, watcher::Goal, world::Order};

/// Maximum pause between two compactions, in milliseconds.
const COMPACTION_PAUSE_MAX_MS: u64 = 1_200;
/// Maximum number of revisions that are kept.
const KEPT_REVISIONS_MAX: i64 = 250;
/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a membership change. Longer than the store's own.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum pause between two membership changes, in milliseconds.
const CHANGE_PAUSE_MAX_MS: u64 = 2_000;
/// Maximum number of members.
const MEMBERS_MAX: usize = 5;

/// Compacts periodically through random servers until the run stops. Keeps revisions that no watcher of all keys has
/// seen, so that all other changes are known.
pub async fn compact_now_and_then(shared: Arc<Shared>, goal: Arc<Goal>) {
    let mut random = SmallRng::seed_from_u64(shared.seed ^ 0xc0);
    while !shared.is_stopped() {
        tokio::time::sleep(Duration::from_millis(random.random_range(50..COMPACTION_PAUSE_MAX_MS))).await;
        let kept = random.random_range(0..KEPT_REVISIONS_MAX);
        let revision = (shared.newest() - kept).min(goal.seen.load(Ordering::Relaxed));
        let Some(access) = shared.any_server(&mut random) else {
            continue;
        };
        if revision <= shared.compacted() {
            continue;
        }
        // The compaction may be executed even if the request fails.
        shared.compacted_at(revision);
        let store = access.store.clone();
        let asked = access
            .handle
            .spawn(trireme_task::boxed(async move { store.compact(revision).await }));
        let compacted = tokio::time::timeout(TIMEOUT, asked).await;
        shared
            .outside
            .note(|| format!("compaction at {revision}: {}", matches!(compacted, Ok(Ok(Ok(()))))));
    }
}

/// Record of membership changes.
#[derive(Debug, Default)]
pub struct Changes {
    /// All assigned ids with their machines.
    pub given: Vec<(u64, MachineId)>,
}

/// Shared record of the changes so far.
pub type ChangesSoFar = Arc<Mutex<Changes>>;

/// Adds and removes servers and transfers the leadership until the run stops.
pub async fn change_members(shared: Arc<Shared>, changes: ChangesSoFar) {
    let mut random = SmallRng::seed_from_u64(shared.seed ^ 0xc4a9e);
    // Machines by server id.
    let mut machines: BTreeMap<u64, MachineId> = shared
        .outside
        .reachable()
        .into_values()
        .map(|access| (access.server_id, access.machine))
        .collect();
    while !shared.is_stopped() {
        tokio::time::sleep(Duration::from_millis(random.random_range(200..CHANGE_PAUSE_MAX_MS))).await;
        let Some(access) = shared.any_server(&mut random) else {
            continue;
        };
        let members = access.store.members();
        let outcome = match random.random_range(0..10) {
            0..4 => hand_over(&access, &mut random).await,
            _ if members.len() < MEMBERS_MAX && random.random_bool(0.6) => {
                join(&shared, &access, &mut machines, &changes).await
            }
            _ if members.iter().filter(|member| member.voter).count() > 3 => {
                leave(&shared, &access, &mut machines, &mut random).await
            }
            _ => continue,
        };
        shared
            .outside
            .note(|| format!("change of the members through {}: {outcome:?}", access.machine));
    }
}

/// Requests a change through a server.
async fn ask<T, F>(access: &Access, change: impl FnOnce(Arc<Store>) -> F) -> Result<T, String>
where
    T: Send + 'static,
    F: Future<Output = Result<T, MembershipError>> + Send + 'static,
{
    let task = access.handle.spawn(trireme_task::boxed(change(access.store.clone())));
    match tokio::time::timeout(CHANGE_TIMEOUT, task).await {
        Ok(Ok(changed)) => changed.map_err(|error| error.to_string()),
        Ok(Err(_)) => Err("the server is gone".to_owned()),
        Err(_) => Err("it took too long".to_owned()),
    }
}

async fn hand_over(access: &Access, random: &mut SmallRng) -> Result<String, String> {
    let members = access.store.members();
    let voters: Vec<u64> = members
        .iter()
        .filter(|member| member.voter)
        .map(|member| member.id)
        .collect();
    if voters.is_empty() {
        return Err("no voter is known".to_owned());
    }
    let to = voters[random.random_range(0..voters.len())];
    ask(access, move |store| async move { store.transfer_leadership(to).await }).await?;
    Ok(format!("{to} leads"))
}

/// Adds a new server as a learner and promotes it.
async fn join(
    shared: &Shared,
    access: &Access,
    machines: &mut BTreeMap<u64, MachineId>,
    changes: &ChangesSoFar,
) -> Result<String, String> {
    let id = ask(access, |store| async move { store.allocate_server_id().await }).await?;
    let machine = shared.outside.next_machine();
    changes
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .given
        .push((id, machine));
    ask(access, move |store| async move {
        store.add_learner(id, node(machine)).await
    })
    .await?;
    shared.outside.order(Order::Start(machine, id));
    machines.insert(id, machine);
    ask(access, move |store| async move { store.promote(id).await }).await?;
    Ok(format!("{id} joined"))
}

/// Removes a server, usually the latest one.
async fn leave(
    shared: &Shared,
    access: &Access,
    machines: &mut BTreeMap<u64, MachineId>,
    random: &mut SmallRng,
) -> Result<String, String> {
    let members = access.store.members();
    let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
    let Some(newest) = ids.last().copied() else {
        return Err("no member is known".to_owned());
    };
    let id = if random.random_bool(0.6) {
        newest
    } else {
        ids[random.random_range(0..ids.len())]
    };
    ask(access, move |store| async move { store.remove(id).await }).await?;
    if let Some(machine) = machines.remove(&id) {
        shared.outside.order(Order::Retire(machine));
    }
    Ok(format!("{id} left"))
}
