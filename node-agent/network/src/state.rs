//! The cluster's network as the servers describe it, shared by everything on the node that uses it.
//!
//! One task applies the servers' messages. Each consumer (service proxy, policies, routes) has a `Subscription` that
//! gathers the keys which changed since the consumer last looked, so a slow consumer never delays another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};

use prost::Message as _;
use tokio::sync::watch;
use trireme_proto::v1::network_entry::Value;
use trireme_proto::v1::{
    NetworkEntry, NetworkMessage, NetworkNode, NetworkPod, NetworkPolicyRules, NetworkService, NetworkSettings,
};

/// Names an item of the network state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// The settings of the cluster.
    Settings,
    /// A node, by name.
    Node(String),
    /// A service, by namespace and name.
    Service(String, String),
    /// A network policy, by namespace and name.
    Policy(String, String),
    /// A pod that policies name as a peer, by namespace and name.
    Pod(String, String),
}

/// The cluster's network at one revision.
#[derive(Debug, Default)]
pub struct NetworkState {
    /// The store's revision that the state shows; 0 until the first full state has arrived.
    pub revision: i64,
    /// Addresses and names that hold for the whole cluster.
    pub settings: NetworkSettings,
    /// All nodes by name.
    pub nodes: BTreeMap<String, NetworkNode>,
    /// All services by namespace and name.
    pub services: BTreeMap<(String, String), NetworkService>,
    /// Index for reverse DNS queries: cluster IPs and the addresses of headless services, each with its service.
    pub named_addresses: BTreeSet<(IpAddr, Arc<(String, String)>)>,
    /// All network policies by namespace and name.
    pub policies: BTreeMap<(String, String), NetworkPolicyRules>,
    /// Pods that policies name as peers, by namespace and name.
    pub pods: BTreeMap<(String, String), NetworkPod>,
}

/// Changes since a subscriber last looked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The whole state was replaced: `keys` does not name everything that changed.
    pub all: bool,
    /// Keys of changed, new and removed items.
    pub keys: BTreeSet<Key>,
}

/// The network state, shared. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SharedNetwork(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: RwLock<NetworkState>,
    /// Entries of a step whose last message has not arrived.
    unfinished: Mutex<Step>,
    /// The stream that brought the state is still open.
    is_current: AtomicBool,
    subscribers: Mutex<Vec<std::sync::Weak<Mutex<Changes>>>>,
    revision: watch::Sender<i64>,
    /// Highest revision that a task waits for.
    wanted: watch::Sender<i64>,
}

#[derive(Debug, Default)]
struct Step {
    complete: bool,
    entries: Vec<NetworkEntry>,
}

/// Tells one consumer what changed.
#[derive(Debug)]
pub struct Subscription {
    changes: Arc<Mutex<Changes>>,
    revision: watch::Receiver<i64>,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            state: RwLock::default(),
            unfinished: Mutex::default(),
            is_current: AtomicBool::new(false),
            subscribers: Mutex::default(),
            revision: watch::Sender::new(0),
            wanted: watch::Sender::new(0),
        }
    }
}

impl SharedNetwork {
    /// Takes in a message of the stream. Entries that cannot be read are skipped and counted in the result: a newer server
    /// may send kinds of items that this agent does not know.
    pub fn receive(&self, message: NetworkMessage) -> usize {
        let mut step = lock(&self.0.unfinished);
        if message.complete {
            *step = Step {
                complete: true,
                entries: Vec::new(),
            };
        }
        let (received, before) = (message.entries.len(), step.entries.len());
        let decoded = message.entries.into_iter().map(NetworkEntry::decode);
        step.entries.extend(decoded.filter_map(Result::ok));
        let unreadable = received - (step.entries.len() - before);
        if message.more {
            return unreadable;
        }
        let step = std::mem::take(&mut *step);
        let mut changes = Changes {
            all: step.complete,
            keys: BTreeSet::new(),
        };
        {
            let mut state = self.0.state.write().unwrap_or_else(PoisonError::into_inner);
            if step.complete {
                *state = NetworkState::default();
            }
            state.revision = message.revision;
            let keys = step.entries.into_iter().filter_map(|entry| state.apply(entry));
            changes.keys.extend(keys);
        }
        self.0.is_current.store(true, Ordering::Relaxed);
        self.tell(&changes);
        self.0.revision.send_replace(message.revision);
        unreadable
    }

    /// Forgets a step that is not finished, because the stream has ended.
    pub fn interrupted(&self) {
        *lock(&self.0.unfinished) = Step::default();
        self.0.is_current.store(false, Ordering::Relaxed);
    }

    /// False while no server tells of changes.
    pub(crate) fn is_current(&self) -> bool {
        self.0.is_current.load(Ordering::Relaxed)
    }

    /// The state. Hold the guard only briefly: it delays the next change.
    pub fn read(&self) -> RwLockReadGuard<'_, NetworkState> {
        self.0.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes from now on; the first ones say that everything is new.
    pub fn subscribe(&self) -> Subscription {
        let changes = Arc::new(Mutex::new(Changes {
            all: true,
            keys: BTreeSet::new(),
        }));
        lock(&self.0.subscribers).push(Arc::downgrade(&changes));
        let mut revision = self.0.revision.subscribe();
        revision.mark_changed();
        Subscription { changes, revision }
    }

    /// Revisions that the server must be asked about, since a task waits for them.
    pub fn wanted(&self) -> watch::Receiver<i64> {
        self.0.wanted.subscribe()
    }

    /// Forgets the revisions that tasks have waited for, because the cluster has returned to an older one.
    pub fn forget_wanted(&self) {
        self.0.wanted.send_replace(0);
    }

    /// Returns once the state covers `revision`.
    pub async fn reached(&self, revision: i64) {
        if *self.0.revision.borrow() < revision {
            self.0.wanted.send_if_modified(|wanted| {
                let is_new = *wanted < revision;
                *wanted = revision.max(*wanted);
                is_new
            });
        }
        let mut known = self.0.revision.subscribe();
        // The sender lives as long as `self`.
        let _ = known.wait_for(|known| *known >= revision && *known > 0).await;
    }

    fn tell(&self, changes: &Changes) {
        let mut subscribers = lock(&self.0.subscribers);
        subscribers.retain(|subscriber| {
            let Some(gathered) = subscriber.upgrade() else {
                return false;
            };
            let mut gathered = lock(&gathered);
            gathered.all |= changes.all;
            gathered.keys.extend(changes.keys.iter().cloned());
            true
        });
    }
}

impl Subscription {
    /// Waits for changes and takes them. An empty result means that only the revision has advanced.
    pub async fn changed(&mut self) -> Changes {
        if self.revision.changed().await.is_err() {
            // The state is gone for good, and with it everything that could change.
            std::future::pending::<()>().await;
        }
        std::mem::take(&mut *lock(&self.changes))
    }
}

impl NetworkState {
    /// True once a full state has arrived. Nothing may be removed from the kernel before.
    pub fn is_complete(&self) -> bool {
        self.revision > 0
    }

    /// Returns the services that give a DNS name to an address.
    pub(crate) fn services_at(&self, address: IpAddr) -> impl Iterator<Item = &NetworkService> {
        let first: (IpAddr, Arc<(String, String)>) = (address, Arc::default());
        let named = self.named_addresses.range(first..);
        let named = named.take_while(move |(found, _)| *found == address);
        named.filter_map(|(_, name)| self.services.get(&**name))
    }

    /// Adds, replaces or removes a service.
    pub(crate) fn set_service(&mut self, name: (String, String), service: Option<NetworkService>) {
        let owner = Arc::new(name.clone());
        if let Some(old) = self.services.remove(&name) {
            for address in named_addresses(&old) {
                self.named_addresses.remove(&(address, Arc::clone(&owner)));
            }
        }
        if let Some(service) = service {
            let named = named_addresses(&service).map(|address| (address, Arc::clone(&owner)));
            self.named_addresses.extend(named);
            self.services.insert(name, service);
        }
    }

    /// Applies one entry; returns its key, or `None` if the entry is of an unknown kind.
    fn apply(&mut self, entry: NetworkEntry) -> Option<Key> {
        let key = Key::parse(&entry.key)?;
        match (&key, entry.value) {
            (Key::Settings, Some(Value::Settings(settings))) => self.settings = settings,
            (Key::Settings, _) => self.settings = NetworkSettings::default(),
            (Key::Node(name), Some(Value::Node(node))) => {
                self.nodes.insert(name.clone(), node);
            }
            (Key::Node(name), _) => {
                self.nodes.remove(name);
            }
            (Key::Service(namespace, name), Some(Value::Service(service))) => {
                self.set_service((namespace.clone(), name.clone()), Some(service));
            }
            (Key::Service(namespace, name), _) => {
                self.set_service((namespace.clone(), name.clone()), None);
            }
            (Key::Policy(namespace, name), Some(Value::Policy(policy))) => {
                self.policies.insert((namespace.clone(), name.clone()), policy);
            }
            (Key::Policy(namespace, name), _) => {
                self.policies.remove(&(namespace.clone(), name.clone()));
            }
            (Key::Pod(namespace, name), Some(Value::Pod(pod))) => {
                self.pods.insert((namespace.clone(), name.clone()), pod);
            }
            (Key::Pod(namespace, name), _) => {
                self.pods.remove(&(namespace.clone(), name.clone()));
            }
        }
        Some(key)
    }
}

impl Key {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '/');
        let (kind, first, second) = (parts.next()?, parts.next(), parts.next());
        let owned = str::to_owned;
        Some(match (kind, first, second) {
            ("settings", None, None) => Self::Settings,
            ("node", Some(name), None) => Self::Node(owned(name)),
            ("service", Some(namespace), Some(name)) => Self::Service(owned(namespace), owned(name)),
            ("policy", Some(namespace), Some(name)) => Self::Policy(owned(namespace), owned(name)),
            ("pod", Some(namespace), Some(name)) => Self::Pod(owned(namespace), owned(name)),
            _ => return None,
        })
    }
}

fn named_addresses(service: &NetworkService) -> impl Iterator<Item = IpAddr> {
    let endpoints = if service.headless {
        service.endpoints.as_slice()
    } else {
        &[]
    };
    let ready = endpoints.iter().filter(|endpoint| endpoint.ready);
    let texts = service
        .cluster_ips
        .iter()
        .chain(ready.map(|endpoint| &endpoint.address));
    texts.filter_map(|text| text.parse().ok())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> (String, Option<Value>) {
        let node = NetworkNode {
            name: name.to_owned(),
            ..NetworkNode::default()
        };
        (format!("node/{name}"), Some(Value::Node(node)))
    }

    fn message(revision: i64, complete: bool, more: bool, entries: Vec<(String, Option<Value>)>) -> NetworkMessage {
        let encode = |(key, value)| NetworkEntry { key, value }.encode_to_vec().into();
        NetworkMessage {
            complete,
            revision,
            entries: entries.into_iter().map(encode).collect(),
            more,
        }
    }

    fn names(network: &SharedNetwork) -> Vec<String> {
        network.read().nodes.keys().cloned().collect()
    }

    #[tokio::test]
    async fn a_step_takes_effect_as_a_whole() {
        let network = SharedNetwork::default();
        let mut subscription = network.subscribe();
        assert!(subscription.changed().await.all, "a new subscriber looks at everything");
        network.receive(message(0, true, true, vec![node("a")]));
        assert!(names(&network).is_empty() && !network.read().is_complete());
        network.receive(message(5, false, false, vec![node("b")]));
        network.reached(5).await;
        assert_eq!(
            (names(&network), network.read().revision),
            (vec!["a".into(), "b".into()], 5)
        );
        assert!(subscription.changed().await.all);

        let gone = ("node/a".to_owned(), None);
        network.receive(message(6, false, false, vec![gone]));
        network.receive(message(7, false, false, vec![node("c")]));
        assert_eq!(names(&network), ["b", "c"]);
        let keys = [Key::Node("a".into()), Key::Node("c".into())];
        let expected = Changes {
            all: false,
            keys: keys.into(),
        };
        assert_eq!(subscription.changed().await, expected, "changes are gathered");
    }

    #[test]
    fn an_interrupted_step_leaves_no_trace() {
        let network = SharedNetwork::default();
        network.receive(message(3, true, false, vec![node("a")]));
        network.receive(message(0, true, true, vec![node("b")]));
        network.interrupted();
        network.receive(message(4, false, false, vec![]));
        assert_eq!((names(&network), network.read().revision), (vec!["a".to_owned()], 4));
    }

    #[test]
    fn items_of_an_unknown_kind_are_skipped() {
        let network = SharedNetwork::default();
        let unknown = ("gateway/a/b".to_owned(), None);
        let mut odd = message(3, true, false, vec![unknown, node("a")]);
        odd.entries.push(vec![0xff].into());
        assert_eq!(network.receive(odd), 1);
        assert_eq!(names(&network), ["a"]);
    }

    #[test]
    fn the_state_is_current_until_its_stream_ends() {
        let network = SharedNetwork::default();
        network.receive(NetworkMessage::default());
        assert!(network.is_current());
        network.interrupted();
        assert!(!network.is_current());
    }
}
