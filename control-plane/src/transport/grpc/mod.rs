//! The gRPC services. Each method decodes its request, calls [`handlers`](crate::handlers), and encodes the response.

mod backup;
pub(crate) mod backups;
mod cluster;
mod drills;
pub(crate) mod internal;
mod keys;
pub(crate) mod node;
pub(crate) mod resources;
mod splice;
mod upgrades;
