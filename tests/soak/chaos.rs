//! Long runs of the chaos test.

use std::{path::PathBuf, process::ExitCode};

use clap::Args;
use trireme_tests::{
    chaos::{ChaosOptions, faults::Fault, run},
    harness::ClusterOptions,
};

/// Breaks the leader repeatedly while clients write, watch and scale, then checks the invariants
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ./x chaos --kills 50\n  ./x chaos --mode stop --kills 10")]
pub(crate) struct Arguments {
    /// Number of faults
    #[arg(long, default_value_t = 20)]
    kills: usize,
    /// Type of the faults
    #[arg(long, value_enum, default_value = "kill")]
    mode: Fault,
    /// Keep disks and links fast; by default they are slow around every second fault, which needs root
    #[arg(long)]
    no_latency: bool,
    /// Number of concurrent writers
    #[arg(long, default_value_t = 8)]
    writers: usize,
    /// Program to test
    #[arg(long, default_value = "target/release/trireme")]
    trireme: PathBuf,
}

pub(crate) async fn run_chaos(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root && !arguments.no_latency {
        println!("not tested: slow disks and links need root");
    }
    let report = run(&ChaosOptions {
        logged: "",
        latency: is_root && !arguments.no_latency,
        cluster: ClusterOptions {
            trireme: arguments.trireme,
            ..ClusterOptions::default()
        },
        faults: arguments.kills,
        fault: arguments.mode,
        writers: arguments.writers,
        leave_broken: false,
        verbose: true,
    })
    .await?;
    let mut gaps = report.write_gaps.clone();
    gaps.sort();
    println!("faults            {}", gaps.len());
    println!("acknowledged      {}", report.acknowledged);
    println!("unknown outcome   {}", report.unknown);
    println!("changes watched   {}", report.watched);
    if let (Some(middle), Some(worst)) = (gaps.get(gaps.len() / 2), gaps.last()) {
        println!(
            "writes again      median {} ms, worst {} ms",
            middle.as_millis(),
            worst.as_millis()
        );
    }
    for violation in &report.violations {
        println!("BROKEN  {}: {}", violation.rule, violation.found);
    }
    match report.kept {
        None => {
            println!("no violations");
            Ok(ExitCode::SUCCESS)
        }
        Some(kept) => {
            println!("the data of the run is in {}", kept.display());
            Ok(ExitCode::FAILURE)
        }
    }
}
