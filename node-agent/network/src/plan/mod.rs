//! Content of the node's packet filter, as a pure function of the network state.
//!
//! `services` decides which endpoints answer at which address, and `policies` who may talk to whom. `service_table` and
//! `pod_table` turn that into sets and chains, and `table` is the model of nftables that both the kernel's writer and `walk`
//! understand. `walk` follows one packet through the model, so
//! every rule can be judged without a kernel.

pub(crate) mod flow_review;
mod pod_guards;
pub(crate) mod pod_table;
pub mod policies;
pub(crate) mod service_room;
pub(crate) mod service_table;
pub mod services;
pub(crate) mod table;
#[cfg_attr(not(test), expect(dead_code, reason = "only tests follow packets to their end"))]
pub(crate) mod walk;

#[cfg(test)]
pub(crate) mod cases;
#[cfg(test)]
pub(crate) mod policy_worlds;

/// A transport protocol that services and policies know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Reads the name that Kubernetes uses; an empty one means TCP.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "" | "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }

    /// The protocol's number in IP headers.
    pub const fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }
}
