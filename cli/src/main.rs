//! `trireme`: the only program of Trireme. It runs servers (`server`), node agents (`agent`) and local clusters (`up`,
//! `down`), and is the command line for users and scripts.
//!
//! This file parses the command line, runs the command, and sets the exit code.

#![cfg_attr(not(test), deny(clippy::print_stderr))]

mod args;
mod command;
mod complete;
mod config_file;
mod config_watch;
mod habits;
mod install;
mod launch;
mod local;
mod logging;
mod notify;
mod open_files;
mod otlp;
mod plugins;
mod reload;
mod support;
mod usage;
mod virtual_ip;
mod words;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser};
use trireme_cli_runtime::tell;

/// The system's allocator took a fifth of a busy server's CPU time. RocksDB uses this one too.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // Container runtimes run this program as their network plugin, and agents as their DNS daemon, under other names.
    if let Some(exit) = trireme_network::pods::plugin_main().or_else(trireme_network::dns_main) {
        return exit;
    }
    let verb = std::env::args_os().nth(1).unwrap_or_default();
    if verb == "server" || verb == "agent" {
        reload::defer();
    }
    #[cfg(any(debug_assertions, feature = "faults"))]
    launch::pretend_release();
    // Servers and agents of other releases ask this before an upgrade.
    if verb == "__release" {
        println!("{}", trireme_proto::release::own().to_line());
        return ExitCode::SUCCESS;
    }
    let (cli, path) = parse(std::env::args_os().collect());
    let verbose = cli.logging.init(&cli.command);
    let refuses_warnings = cli.logging.warnings_as_errors;
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    match command::run(cli).and_then(|()| trireme_cli_runtime::output::no_warnings(refuses_warnings)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if let Some(failed) = error.downcast_ref::<trireme_cli_runtime::exit::CommandFailed>() {
                tell!("{failed}");
                return ExitCode::from(failed.0);
            }
            if let Some(ended) = error.downcast_ref::<trireme_cli_runtime::exit::Ended>() {
                return ExitCode::from(ended.0);
            }
            if verbose {
                tell!("{error:?}");
            }
            let (failures, exit) = trireme_cli_runtime::outcomes::report(&error);
            usage::tell(&failures);
            ExitCode::from(usage::exit_code(&path, exit))
        }
    }
}

/// Reads the command line, and for servers and agents the configuration file. Returns it with the names of the command and its
/// subcommands. Does not return if it asks for help, has a mistake or names a plugin.
fn parse(words: Vec<OsString>) -> (args::Cli, Vec<String>) {
    let verb = words.get(1).cloned().unwrap_or_default();
    // Agents and completion scripts start these, never with habits of people.
    if verb == "shim" || verb == "__complete" {
        return (args::Cli::parse_from(words), Vec::new());
    }
    let mut root = args::Cli::command();
    if root.find_subcommand(&verb).is_none()
        && let Some(path) = std::env::var_os("PATH")
        && let Some(plugin) = plugins::find(words.get(1..).unwrap_or_default(), &path)
    {
        let message = format!("cannot run the plugin: {}", plugin.exec());
        give_up(&trireme_cli_runtime::exit::Failure::new(
            trireme_cli_runtime::exit::Exit::Local,
            message,
        ));
    }
    let typed = words.clone();
    let words = habits::adapt(words, &root).unwrap_or_else(|refusal| {
        usage::tell(&[refusal]);
        std::process::exit(trireme_cli_runtime::exit::Exit::Other as i32);
    });
    let line = config_file::flags::complete(words, &typed).unwrap_or_else(|failure| give_up(&failure));
    let matches = root.try_get_matches_from_mut(&line.words);
    let mut matches = matches.unwrap_or_else(|error| match line.blame(&error) {
        Some(failure) => give_up(&failure),
        None => usage::end(&error, &line.words, &root),
    });
    let path = usage::path_of(&matches);
    let cli = args::Cli::from_arg_matches_mut(&mut matches);
    let mut cli = cli.unwrap_or_else(|error| error.format(&mut root).exit());
    cli.from_file = line.file_flags();
    (cli, path)
}

/// Ends this program before its command has started.
fn give_up(failure: &trireme_cli_runtime::exit::Failure) -> ! {
    usage::tell(std::slice::from_ref(failure));
    std::process::exit(failure.exit as i32);
}
