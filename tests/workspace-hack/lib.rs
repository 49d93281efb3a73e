//! No code. The manifest, which `cargo hakari` generates, enables every third-party feature that any workspace member uses.
//!
//! Cargo compiles a crate again for each set of features. This package is a default member and a dev-dependency of every other
//! one, so `cargo build`, `cargo test -p X` and `./x test` share one build. The distribution binary does not depend on it.
