//! A netlink socket to the kernel's netfilter subsystems.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, getsockname, recv, sendto,
    setsockopt, socket, sockopt,
};

use super::KernelError;
use super::message::{Messages, Received, read_number};

/// Room for one answer. A refusal repeats the refused message, which is at most 64 KiB long.
const RECEIVE_BUFFER_BYTES: usize = 128 * 1024;
/// Room in a socket's send buffer beside the messages.
const SEND_OVERHEAD_BYTES: usize = 4096;
/// Room for notifications that were not read yet.
const NOTIFICATION_BUFFER_BYTES: usize = 8 * 1024 * 1024;

const MESSAGE_ERROR: u16 = 2;
const MESSAGE_DONE: u16 = 3;

/// A socket in the network namespace of the thread that opened it.
#[derive(Debug)]
pub(super) struct Socket {
    socket: OwnedFd,
    port: u32,
    send_buffer: usize,
    received: Vec<u8>,
}

/// A message that the kernel refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refusal {
    /// The message's position among those that were sent.
    pub(super) sequence: u32,
    pub(super) error: Errno,
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl AsRawFd for Socket {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.socket.as_raw_fd()
    }
}

impl Socket {
    /// Opens a socket that also hears the notifications of these groups (a bit mask).
    pub(super) fn open(groups: u32) -> Result<Self, KernelError> {
        let open = || -> Result<(OwnedFd, u32), Errno> {
            let protocol = SockProtocol::NetlinkNetFilter;
            let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
            bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
            let port = getsockname::<NetlinkAddr>(socket.as_raw_fd())?.pid();
            if groups != 0 {
                setsockopt(&socket, sockopt::RcvBufForce, &NOTIFICATION_BUFFER_BYTES)?;
            }
            Ok((socket, port))
        };
        let (socket, port) = open().map_err(KernelError::open)?;
        Ok(Self {
            socket,
            port,
            send_buffer: 0,
            received: vec![0; RECEIVE_BUFFER_BYTES],
        })
    }

    /// Identifies the socket in notifications about what it changed.
    pub(super) fn port(&self) -> u32 {
        self.port
    }

    /// Sends messages. The kernel carries them out before this returns.
    pub(super) fn send(&mut self, messages: &Messages) -> Result<(), Errno> {
        let bytes = messages.bytes();
        let needed = bytes.len() + SEND_OVERHEAD_BYTES;
        if self.send_buffer < needed {
            setsockopt(&self.socket, sockopt::SndBufForce, &needed)?;
            self.send_buffer = needed;
        }
        let kernel = NetlinkAddr::new(0, 0);
        sendto(self.socket.as_raw_fd(), bytes, &kernel, MsgFlags::empty()).map(drop)
    }

    /// Takes the answers that are there; returns the first refusal.
    pub(super) fn take_refusal(&mut self) -> Result<Option<Refusal>, Errno> {
        let mut first = None;
        loop {
            let length = match recv(self.socket.as_raw_fd(), &mut self.received, MsgFlags::MSG_DONTWAIT) {
                Ok(length) => length,
                Err(Errno::EAGAIN) => return Ok(first),
                // There were more refusals than the socket holds.
                Err(Errno::ENOBUFS) if first.is_some() => continue,
                Err(error) => return Err(error),
            };
            let mut refusals = Received::split(&self.received[..length]).filter_map(refusal);
            first = first.or_else(|| refusals.next());
        }
    }

    /// Sends one request and hands each message of the answer to `take`, until the kernel says that it is done.
    pub(super) fn request(&mut self, messages: &Messages, mut take: impl FnMut(Received<'_>)) -> Result<(), Errno> {
        self.send(messages)?;
        loop {
            let length = recv(self.socket.as_raw_fd(), &mut self.received, MsgFlags::empty())?;
            for message in Received::split(&self.received[..length]) {
                match message.kind {
                    MESSAGE_DONE => return Ok(()),
                    MESSAGE_ERROR => return refusal(message).map_or(Ok(()), |refusal| Err(refusal.error)),
                    _ => take(message),
                }
            }
        }
    }

    /// Sends one request that the kernel only acknowledges.
    pub(super) fn request_once(&mut self, messages: &Messages) -> Result<(), Errno> {
        self.request(messages, |_| {})
    }

    /// Takes notifications that are there, without waiting. `EAGAIN` if there are none, `ENOBUFS` if some were lost.
    pub(super) fn take_notifications(&mut self, mut take: impl FnMut(Received<'_>)) -> Result<(), Errno> {
        let length = recv(self.socket.as_raw_fd(), &mut self.received, MsgFlags::MSG_DONTWAIT)?;
        Received::split(&self.received[..length]).for_each(&mut take);
        Ok(())
    }
}

/// The refusal that an answer tells of; `None` for an acknowledgement.
fn refusal(message: Received<'_>) -> Option<Refusal> {
    if message.kind != MESSAGE_ERROR {
        return None;
    }
    let code = i32::from_ne_bytes(message.payload.get(..4)?.try_into().ok()?);
    // The refused message's header follows the code.
    let sequence = message.payload.get(12..16).map_or(message.sequence, read_number);
    (code != 0).then(|| Refusal {
        sequence,
        error: Errno::from_raw(-code),
    })
}
