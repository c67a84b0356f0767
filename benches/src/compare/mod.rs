//! `logd-bench compare`: starts brokers, runs workloads against them in alternating rounds, and writes a report.
//!
//! [`runner`] schedules the rounds. A [`trial`] is one [`workload`] on one [`cluster`]; its [`load`] is checked by the
//! [`verifier`]. The [`report`] is a function of the saved [`results`] alone.

pub mod cluster;
mod disk;
mod endpoint;
mod events;
pub mod launch;
mod load;
mod machine;
mod memory;
mod options;
mod pauses;
mod payload;
pub mod report;
mod results;
mod runner;
mod schedstat;
mod shortage;
mod stages;
mod sweep;
pub mod topics;
mod trial;
pub mod usage;
mod verifier;
pub mod wait;
mod warmup;
mod workload;

pub use cluster::process::exec_child;
pub use options::Options;

use anyhow::{Result, ensure};
use runner::Runner;
use std::process::ExitCode;

pub async fn run(options: &Options) -> Result<ExitCode> {
    let workloads = options.load_workloads()?;
    let systems = options.configured_systems(&workloads)?;
    if options.dry_run {
        println!("{}", serde_json::to_string_pretty(&workloads)?);
        return Ok(ExitCode::SUCCESS);
    }

    let interruption = cluster::process::interruption()?;
    let mut runner = Runner::new(options, &workloads)?;
    let outcome = tokio::select! {
        outcome = Box::pin(runner.run(&systems)) => outcome.map(|()| None),
        status = interruption => Ok(Some(status)),
    };
    let mut results = runner.shut_down().await;
    let signal_status = outcome?;
    if signal_status.is_some() {
        results
            .failures
            .push("Interrupted before all rounds had finished.".into());
    }
    if !results.trials.is_empty() {
        results.save(&options.clusters.out)?;
        report::write(std::slice::from_ref(&results), &options.clusters.out)?;
    }
    if let Some(status) = signal_status {
        eprintln!("Interrupted: stopped the brokers and removed their data.");
        return Ok(ExitCode::from(status));
    }
    ensure!(
        results.failures.is_empty(),
        "the comparison is incomplete; see the failures above"
    );
    Ok(ExitCode::SUCCESS)
}
