//! The network of the cluster: its settings, the addresses and ports that objects claim, and the state that node agents
//! receive. Everything here is a pure function of the world.

mod allocation;
pub mod claims;
mod items;
pub mod load_balancing;
mod peers;
mod policy_room;
mod selector_index;
pub mod settings;
pub mod shared_claims;
pub mod state;
pub mod well_known;

pub use items::truncated_at;

#[cfg(test)]
mod tests;
