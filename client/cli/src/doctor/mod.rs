//! `logctl doctor`: checks for common mistakes and suggests a fix for each.
//!
//! The command changes nothing. It exits with 0 if it finds no problem, and with 6 if it finds one
//! or no broker responds. A check that could not be made is `unknown`, not `ok`.
//!
//! It shows the broker's health report, and adds the checks that need the client's side. Problems inside a cluster that looks
//! healthy, such as slow requests, are left to the metrics.

mod checks;
mod facts;
pub mod probe;
mod services;

use std::time::Duration;

use checks::{CheckState, Finding};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use serde::Serialize;

use crate::operator::{OperatorClient, RpcOptions};

/// A broker that takes longer to respond is reported.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Serialize)]
struct Diagnosis {
    healthy: bool,
    checks: Vec<Finding>,
}

impl Printable for Diagnosis {
    fn table(&self) -> String {
        let mut table = Table::new(&["CHECK", "STATE", "DETAIL"]);
        for found in &self.checks {
            table.row([
                found.check.clone(),
                found.state.name().to_owned(),
                found.detail.clone(),
            ]);
        }
        let mut text = table.render();
        let advised = self.checks.iter();
        let advised = advised.filter_map(|found| Some((&found.check, found.advice.as_ref()?)));
        for (check, advice) in advised {
            text.push_str(&format!("\nadvice for {check}: {advice}\n"));
        }
        text
    }

    fn highlighted_word(&self) -> Option<&'static str> {
        Some(CheckState::Bad.name())
    }
}

pub async fn run(context: &Context, rpc: RpcOptions) -> Result<Exit, Failure> {
    let timeout = context.timeout_or(PROBE_TIMEOUT);
    let facts = facts::gather(context, OperatorClient::new(context, rpc), timeout).await;
    let mut checks = checks::run_all(&facts);
    if facts.kafka().is_some() {
        checks.extend(services::check(context, &facts, timeout).await);
    }
    let healthy = checks.iter().all(|found| found.state != CheckState::Bad);
    context.out.show(&Diagnosis { healthy, checks })?;
    Ok(match healthy {
        true => Exit::Done,
        false => Exit::CheckFailed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_stands_below_the_table() {
        let found = |check: &str, state, detail: &str, advice: Option<&str>| Finding {
            check: check.to_owned(),
            state,
            detail: detail.to_owned(),
            advice: advice.map(str::to_owned),
        };
        let checks = vec![
            found("ports", CheckState::Ok, "", None),
            found("clocks", CheckState::Bad, "broker 2: 1m", Some("set it")),
        ];
        let healthy = false;
        let table = "\
CHECK   STATE  DETAIL
ports   ok     -
clocks  bad    broker 2: 1m

advice for clocks: set it
";
        assert_eq!(Diagnosis { healthy, checks }.table(), table);
    }
}
