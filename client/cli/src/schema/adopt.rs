//! `logctl schema adopt`.

use std::time::{Duration, Instant};

use clap::Args;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{OutputWriter, Printable, Table};
use serde::{Deserialize, Serialize};

use super::client::{NOT_PERMITTED, RegistryClient};

/// For one request, which may wait for another adoption. One attempt gets half of the time.
pub const TIMEOUT: Duration = Duration::from_secs(300);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub struct AdoptOptions {
    /// Adopt the topic; the other registry then loses its access, and this cannot be undone
    #[arg(long)]
    execute: bool,
    /// Accept the findings whose severity is needs_force
    #[arg(long)]
    force: bool,
}

#[derive(Deserialize, Serialize)]
struct AdoptionReport {
    adopted: bool,
    already_adopted: bool,
    records: u64,
    subjects: u64,
    versions: u64,
    highest_id: u64,
    mode: String,
    findings: Vec<AdoptionFinding>,
}

#[derive(Deserialize, Serialize)]
struct AdoptionFinding {
    kind: String,
    severity: String,
    message: String,
}

/// The broker continues an unfinished review with the next request.
#[derive(Deserialize)]
#[serde(untagged)]
enum AdoptionResponse {
    Unfinished { progress: Progress },
    Finished(AdoptionReport),
}

#[derive(Deserialize)]
struct Progress {
    records: u64,
    versions: u64,
    checked_versions: u64,
}

impl Printable for AdoptionReport {
    fn table(&self) -> String {
        if self.already_adopted {
            return String::new();
        }
        let mut totals = Table::new(&[">RECORDS", ">SUBJECTS", ">VERSIONS", ">HIGHEST-ID", "MODE"]);
        let numbers = [self.records, self.subjects, self.versions, self.highest_id];
        totals.row(
            numbers
                .iter()
                .map(u64::to_string)
                .chain([self.mode.clone()]),
        );
        let mut findings = Table::new(&["FINDING", "SEVERITY", "DETAIL"]);
        for finding in &self.findings {
            findings.row([
                finding.kind.clone(),
                finding.severity.clone(),
                finding.message.clone(),
            ]);
        }
        match findings.is_empty() {
            true => totals.render(),
            false => format!("{}\n{}", totals.render(), findings.render()),
        }
    }
}

async fn review(
    out: OutputWriter,
    client: &RegistryClient,
    options: &AdoptOptions,
) -> Result<AdoptionReport, Failure> {
    let AdoptOptions { execute, force } = options;
    let path = format!("/logd/adopt?execute={execute}&force={force}&progress=true");
    let mut next_note = Instant::now();
    loop {
        let reply = match execute {
            true => client.change("POST", &path, "").await?,
            false => client.send("POST", &path, "").await?,
        };
        let step = reply
            .json()
            .map_err(|failure| match reply.has_code(&[NOT_PERMITTED]) {
                true => failure.hint("`logctl topic describe _schemas` shows the topic"),
                false => failure,
            });
        match step? {
            AdoptionResponse::Finished(report) => return Ok(report),
            AdoptionResponse::Unfinished { progress } if Instant::now() >= next_note => {
                let Progress {
                    records,
                    versions,
                    checked_versions,
                } = progress;
                out.note(&format!(
                    "read {records} records, and checked {checked_versions} of {versions} versions"
                ));
                next_note = Instant::now() + PROGRESS_INTERVAL;
            }
            AdoptionResponse::Unfinished { .. } => {}
        }
    }
}

pub async fn run(
    out: OutputWriter,
    client: &RegistryClient,
    options: AdoptOptions,
) -> Result<Exit, Failure> {
    let report = review(out, client, &options).await?;
    let AdoptOptions { execute, force } = options;
    out.show(&report)?;
    let has = |severity: &str| {
        report
            .findings
            .iter()
            .any(|finding| finding.severity == severity)
    };
    if report.already_adopted {
        out.note("the topic _schemas already belongs to the brokers' registry");
    } else if report.adopted {
        out.note("adopted the topic _schemas; point the clients at the brokers' registry");
        if report.mode != "READWRITE" {
            out.note("`logctl schema mode --set READWRITE` allows new schemas");
        }
    } else if execute || has("error") || (has("needs_force") && !force) {
        let exit = if execute {
            Exit::Failed
        } else {
            Exit::CheckFailed
        };
        let hint = match has("error") || force {
            true => "resolve the findings whose severity is error",
            false => {
                "resolve the findings whose severity is needs_force, or accept them with --force"
            }
        };
        return Err(Failure::new(exit, "the topic _schemas cannot be adopted as it is").hint(hint));
    } else {
        out.note("nothing was changed: pass --execute to adopt the topic, which cannot be undone");
    }
    Ok(Exit::Done)
}
