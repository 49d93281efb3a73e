//! The only place that writes the kernel's packet filter, by netlink.

mod conntrack;
mod foreign;
mod message;
mod nftables;
mod socket;
mod typeof_note;

use std::collections::BTreeSet;

pub(crate) use conntrack::FlowState;
pub(super) use conntrack::{Flow, end_flows, list_flows};
pub(super) use foreign::{StoppingChain, stopping_chains};
use nix::errno::Errno;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use self::message::attribute;
use self::nftables::Batch;
use self::socket::{Refusal, Socket};
use super::plan::table::{Family, Table};

/// The group that hears of every change of nftables, as a bit.
const NFTABLES_GROUP: u32 = 1 << 6;

/// The kernel's packet filter cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum KernelError {
    /// The process may not change the packet filter.
    #[error("changing the packet filter needs root or CAP_NET_ADMIN")]
    NotPermitted,
    /// The kernel lacks nftables.
    #[error(
        "the kernel has no nftables; load the module nf_tables, or use a kernel with CONFIG_NF_TABLES, CONFIG_NFT_NAT and \
         CONFIG_NFT_NUMGEN (Linux 5.13 or later)"
    )]
    Unsupported,
    /// The kernel refused a change; nothing of the change took effect.
    #[error("the kernel refused {what}: {error}{}", hint(*.error))]
    Refused {
        /// The refused part.
        what: String,
        /// The kernel's reason.
        error: Errno,
    },
    /// The connection to the kernel failed.
    #[error("the connection to the kernel's packet filter failed")]
    Socket(#[source] std::io::Error),
}

/// Returns advice for people about a refusal.
fn hint(error: Errno) -> &'static str {
    match error {
        Errno::ENOENT | Errno::EOPNOTSUPP => {
            "; the kernel may lack a module: nft_nat, nft_masq, nft_numgen, nft_fib, nft_ct and nft_reject are needed"
        }
        _ => "",
    }
}

impl KernelError {
    /// True if trying again cannot help.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(self, Self::NotPermitted | Self::Unsupported)
    }

    fn open(error: Errno) -> Self {
        match error {
            Errno::EPERM | Errno::EACCES => Self::NotPermitted,
            Errno::EPROTONOSUPPORT | Errno::EAFNOSUPPORT => Self::Unsupported,
            error => Self::Socket(error.into()),
        }
    }
}

/// Sizes and duration of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) elements: usize,
    pub(super) messages: u32,
    pub(super) duration: std::time::Duration,
}

/// Writes tables to the kernel of the network namespace that it was opened in.
#[derive(Debug)]
pub(super) struct Kernel {
    socket: Socket,
}

impl Kernel {
    /// # Errors
    /// See [`KernelError`].
    pub(super) fn open() -> Result<Self, KernelError> {
        let socket = Socket::open(0)?;
        Ok(Self { socket })
    }

    /// Brings the kernel to the tables, in one atomic transaction. Returns `None` if nothing had to change.
    ///
    /// # Errors
    /// See [`KernelError`]. The kernel has what it had before then.
    pub(super) fn write<'a>(
        &mut self,
        tables: impl Iterator<Item = &'a mut Table>,
    ) -> Result<Option<Written>, KernelError> {
        let mut changed: Vec<&mut Table> = tables.filter(|table| table.is_changed()).collect();
        if changed.is_empty() {
            return Ok(None);
        }
        let began = Instant::now();
        let mut batch = Batch::new();
        for table in &changed {
            batch.write(table);
        }
        let batch = batch.finish();
        self.commit(&batch)?;
        for table in &mut changed {
            table.mark_written();
        }
        let written = Written {
            elements: batch.elements,
            messages: batch.messages.count(),
            duration: began.elapsed(),
        };
        tracing::debug!(
            tables = changed.len(),
            elements = written.elements,
            messages = written.messages,
            duration = ?written.duration,
            "wrote the packet filter"
        );
        Ok(Some(written))
    }

    /// Removes tables, whether they exist or not.
    pub(super) fn remove<'a>(&mut self, tables: impl Iterator<Item = (Family, &'a str)>) -> Result<(), KernelError> {
        let mut batch = Batch::new();
        for (family, name) in tables {
            batch.remove_table(family, name);
        }
        self.commit(&batch.finish())
    }

    /// True if the kernel would take a table. It has nothing of the table afterwards.
    pub(super) fn takes(&mut self, table: &Table) -> bool {
        let mut batch = Batch::new();
        batch.write(table);
        batch.remove_table(table.family, &table.name);
        self.commit(&batch.finish()).is_ok()
    }

    fn commit(&mut self, batch: &Batch) -> Result<(), KernelError> {
        let refusal = match self.socket.send(&batch.messages) {
            Ok(()) => self.socket.take_refusal(),
            Err(error) => Err(error),
        };
        match refusal {
            Ok(None) => Ok(()),
            Ok(Some(Refusal {
                error: Errno::EPERM, ..
            }))
            | Err(Errno::EPERM) => Err(KernelError::NotPermitted),
            // The first message opens the batch: the kernel does not know the subsystem.
            Ok(Some(Refusal { sequence: 0, error })) if error == Errno::EOPNOTSUPP || error == Errno::EINVAL => {
                Err(KernelError::Unsupported)
            }
            Ok(Some(refusal)) => Err(KernelError::Refused {
                what: batch.describe(refusal.sequence),
                error: refusal.error,
            }),
            Err(error) => Err(KernelError::Socket(error.into())),
        }
    }

    /// Identifies this writer to a [`Monitor`].
    pub(super) fn port(&self) -> u32 {
        self.socket.port()
    }
}

/// Tells when another program changes tables of ours, such as a firewall that flushes everything when it reloads.
#[derive(Debug)]
pub(super) struct Monitor {
    socket: AsyncFd<Socket>,
    /// The writers whose changes are ours.
    own_ports: BTreeSet<u32>,
    /// Names of our tables.
    tables: BTreeSet<String>,
}

impl Monitor {
    /// # Errors
    /// See [`KernelError`].
    pub(super) fn open(
        own_ports: impl IntoIterator<Item = u32>,
        tables: impl IntoIterator<Item = String>,
    ) -> Result<Self, KernelError> {
        let socket =
            trireme_node_base::descriptor::awaitable(Socket::open(NFTABLES_GROUP)?).map_err(KernelError::Socket)?;
        Ok(Self {
            socket,
            own_ports: own_ports.into_iter().collect(),
            tables: tables.into_iter().collect(),
        })
    }

    /// Returns once another program has changed one of the tables, or may have done so.
    pub(super) async fn disturbed(&mut self) -> Result<(), KernelError> {
        loop {
            let mut ready = self.socket.readable_mut().await.map_err(KernelError::Socket)?;
            let (own_ports, tables) = (&self.own_ports, &self.tables);
            let mut is_disturbed = false;
            let taken = ready.get_inner_mut().take_notifications(|message| {
                let table = attribute(message.payload.get(4..).unwrap_or_default(), nftables::TABLE);
                let name = table.and_then(|name| name.strip_suffix(&[0]));
                let name = name.and_then(|name| std::str::from_utf8(name).ok());
                is_disturbed |= !own_ports.contains(&message.port) && name.is_some_and(|name| tables.contains(name));
            });
            match taken {
                Ok(()) if is_disturbed => return Ok(()),
                Ok(()) => {}
                Err(Errno::EAGAIN) => ready.clear_ready(),
                // Notifications were lost, perhaps about our tables.
                Err(Errno::ENOBUFS) => return Ok(()),
                Err(error) => return Err(KernelError::Socket(error.into())),
            }
        }
    }
}

#[cfg(test)]
mod tests;
