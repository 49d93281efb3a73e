//! Rules for storage that controllers and scheduler share: volumes that fit a claim, and volumes on a node's own disk.

pub mod local_path;
pub mod matching;
