//! The gRPC services. Each method decodes its request, calls [`handlers`](crate::handlers), and encodes the response.

mod backup;
pub mod backups;
mod cluster;
mod drills;
pub mod internal;
mod keys;
pub mod node;
pub mod resources;
mod splice;
pub mod upgrades;
