//! Operates the cluster: connections between servers, sessions of node agents, backups and rolling upgrades.

pub mod backups;
pub mod nodes;
pub mod peers;
pub mod upgrade;
