//! Local cluster: servers and agents as processes on this machine, with their data in one directory.

pub(crate) mod balancer;
pub(crate) mod down;
pub(crate) mod layout;
pub(crate) mod plan;
pub(crate) mod process;
pub(crate) mod progress;
pub(crate) mod up;
