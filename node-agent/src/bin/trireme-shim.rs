//! The parts of `trireme` that container runtimes call, as a program of its own for tests: the shim of the process runtime,
//! and the network plugin.

use std::process::ExitCode;

fn main() -> ExitCode {
    if let Some(exit) = trireme_network::pods::plugin_main() {
        return exit;
    }
    trireme_runtime::process::shim_main(std::env::args_os().skip(1))
}
