//! The two daemons that a host can run: server and agent.

use clap::ValueEnum;

/// A program that runs as a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Daemon {
    /// A server of the control plane.
    Server,
    /// The agent that makes the machine a node.
    Agent,
}

impl Daemon {
    /// Both daemons, in the order in which they start.
    pub const ALL: [Self; 2] = [Self::Server, Self::Agent];

    /// Name of its command, and of its section in the file.
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Agent => "agent",
        }
    }

    /// Name of its systemd unit, without `.service`.
    pub fn service(self) -> &'static str {
        match self {
            Self::Server => "trireme-server",
            Self::Agent => "trireme-agent",
        }
    }

    /// File with the environment of its first start: the join token, and the flags that create or join a cluster. It is gone
    /// after a restart of the machine, so that no later start can create a cluster.
    pub fn first_start_file(self) -> &'static str {
        match self {
            Self::Server => "/run/trireme/server.env",
            Self::Agent => "/run/trireme/agent.env",
        }
    }
}
