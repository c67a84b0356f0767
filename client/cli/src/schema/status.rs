//! `logctl schema status`.

use indicatif::HumanBytes;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{OutputWriter, Printable, Table};
use serde::{Deserialize, Serialize};

use super::client::RegistryClient;

#[derive(Deserialize, Serialize)]
struct RegistryStatus {
    subjects: u64,
    versions: u64,
    versions_max: u64,
    bytes: u64,
    bytes_max: u64,
    highest_id: u64,
    mode: String,
    compatibility: String,
    skipped_ids: Vec<IdRange>,
    /// `None` if the broker is too old to count them.
    unreadable_versions: Option<usize>,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize, Serialize)]
struct IdRange {
    first: u64,
    last: u64,
}

impl Printable for RegistryStatus {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            ">SUBJECTS",
            ">VERSIONS",
            ">MAX-VERSIONS",
            ">HIGHEST-ID",
            "MODE",
            "COMPATIBILITY",
            ">SIZE",
            ">MAX-SIZE",
        ]);
        table.row([
            self.subjects.to_string(),
            self.versions.to_string(),
            self.versions_max.to_string(),
            self.highest_id.to_string(),
            self.mode.clone(),
            self.compatibility.clone(),
            HumanBytes(self.bytes).to_string(),
            HumanBytes(self.bytes_max).to_string(),
        ]);
        table.render()
    }
}

pub async fn run(out: OutputWriter, client: &RegistryClient) -> Result<Exit, Failure> {
    let status: RegistryStatus = client.get("/logd/status").await?.json()?;
    out.show(&status)?;
    for IdRange { first, last } in status.skipped_ids {
        out.warn(&format!(
            "IDs {first} to {last} were skipped after a restore, a mirror's promotion or a forced recovery; schemas \
             registered just before it may be lost"
        ));
    }
    for warning in &status.warnings {
        out.warn(warning);
    }
    if let Some(count) = status
        .unreadable_versions
        .filter(|count| *count > status.warnings.len())
    {
        out.warn(&format!("some clients fail on {count} versions in all"));
    }
    Ok(Exit::Done)
}
