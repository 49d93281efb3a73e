//! Tests of small controllers, and of all controllers together.

mod convergence;
mod costs;
mod garbage;
mod housekeeping;
mod model;
mod namespaces;
