//! Devices that pods claim (dynamic resource allocation): which ones there are, and which ones a claim can have on a node.
//!
//! Drivers list their devices in ResourceSlices. A claim asks for devices of classes, by number and by expressions about them. The
//! `Inventory` has all devices, `Demand` is a claim with the devices that suit it, and `allocation` chooses among these.
//! `DeviceCache` keeps what is the same for many claims.

mod allocation;
mod cache;
mod demand;
mod inventory;
#[cfg(test)]
mod tests;

pub(crate) use self::{allocation::allocate, cache::DeviceCache, demand::Demand};
