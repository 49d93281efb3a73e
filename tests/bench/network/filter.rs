//! Measures when the kernel of a machine changes its packet filter, from its netlink notifications.

use std::{
    fs::File,
    os::fd::{AsRawFd as _, OwnedFd},
    sync::{Arc, Mutex, PoisonError, mpsc},
    time::Duration,
};

use anyhow::{Context, Result};
use memchr::memmem;
use nix::{
    sched::{CloneFlags, setns},
    sys::socket::{
        AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, setsockopt, socket, sockopt,
    },
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use trireme_tests::harness::Namespace;

/// Time limit of a change.
const PATIENCE: Duration = Duration::from_secs(120);
/// Netlink group for changes of nftables, as a bit.
const NFTABLES_GROUP: u32 = 1 << 6;
/// Room for the notifications of many changes.
const RECEIVE_BUFFER_BYTES: usize = 64 << 20;
/// Length of a netlink message's header.
const HEADER_BYTES: usize = 16;

/// Follows the packet filter of a machine until the program ends.
pub(super) struct FilterWatch(Arc<Mutex<Vec<Wanted>>>);

/// A change that the benchmark waits for.
struct Wanted {
    change: Change,
    content: Vec<u8>,
    found: oneshot::Sender<Instant>,
}

/// A kind of change, by the number of its message (`enum nf_tables_msg_types`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    TableAdded = 0,
    ElementAdded = 12,
    ElementRemoved = 14,
}

impl FilterWatch {
    /// Starts to listen for changes.
    pub(super) fn start(namespace: &Namespace) -> Result<Self> {
        let wanted: Arc<Mutex<Vec<Wanted>>> = Arc::default();
        let (file, shared) = (File::open(namespace.path())?, Arc::clone(&wanted));
        let (sender, is_open) = mpsc::channel();
        std::thread::spawn(move || {
            let socket = open(&file);
            let heard = socket.as_ref().map(drop).map_err(|error| *error);
            let (Ok(()), Ok(socket)) = (sender.send(heard), socket) else {
                return;
            };
            let mut buffer = vec![0; 1 << 20];
            loop {
                // Only messages of a bulk load are lost, and nothing waits for those.
                if let Ok(length) = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                    let now = Instant::now();
                    messages(&buffer[..length]).for_each(|message| compare(&shared, message, now));
                }
            }
        });
        is_open.recv()?.context("listening for changes of the packet filter")?;
        Ok(Self(wanted))
    }

    /// Time of the next change of this kind with this content.
    pub(super) fn expect(&self, change: Change, content: &[u8]) -> impl Future<Output = Result<Instant>> + use<> {
        let (found, receiver) = oneshot::channel();
        let content = content.to_vec();
        let wanted = Wanted { change, content, found };
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(wanted);
        async move {
            let found = timeout(PATIENCE, receiver).await;
            Ok(found.with_context(|| format!("the kernel did not get a change: {change:?}"))??)
        }
    }
}

/// Opens a socket in another network namespace, where this thread stays.
fn open(namespace: &File) -> nix::Result<OwnedFd> {
    setns(namespace, CloneFlags::CLONE_NEWNET)?;
    let protocol = SockProtocol::NetlinkNetFilter;
    let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, NFTABLES_GROUP))?;
    setsockopt(&socket, sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES)?;
    Ok(socket)
}

/// Splits what the kernel sent at once.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = usize::try_from(u32::from_ne_bytes(*rest.first_chunk()?)).ok()?;
        let message = rest.get(..length.max(HEADER_BYTES))?;
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

/// Wakes the tasks that wait for this message.
fn compare(wanted: &Mutex<Vec<Wanted>>, message: &[u8], now: Instant) {
    let [kind, _] = u16::from_ne_bytes([message[4], message[5]]).to_le_bytes();
    let mut wanted = wanted.lock().unwrap_or_else(PoisonError::into_inner);
    let is_it = |wanted: &mut Wanted| {
        wanted.change as u8 == kind && memmem::find(&message[HEADER_BYTES..], &wanted.content).is_some()
    };
    for found in wanted.extract_if(.., is_it) {
        let _ = found.found.send(now);
    }
}
