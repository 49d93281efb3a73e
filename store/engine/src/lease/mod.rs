//! Measures the remaining time of leases on the leader, revokes expired leases, and stores checkpoints for the next leader.
//!
//! Leases are part of the replicated state, and only commands change them. `Lessor` decides which commands
//! are due. [`Keeper`] shares the lessor between the state machine, renewals and the driver. [`driver`] proposes the commands,
//! on the leader alone (I5). Servers never compare their clocks: a leader hands on a number of seconds.

pub mod driver;
mod keeper;
mod lessor;
mod renewals;

pub use keeper::Keeper;
pub use renewals::Renewals;
