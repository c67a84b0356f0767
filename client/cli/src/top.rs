//! `logctl top`: the load of all brokers, from any one of them, with the busiest topics and groups.

mod activity;
mod keyboard;

use std::io::{self, IsTerminal};
use std::time::Duration;

use activity::{Activity, Sampler};
use clap::Args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Format, Printable, Table, or_dash};
use logd_proto::rpc::admin as api;
use serde::Serialize;

use crate::load::{self, Load};
use crate::operator::{OperatorClient, RpcOptions};
use crate::watch;

/// A broker that hangs must not freeze the display.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(2);

const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[J";

#[derive(Debug, Args)]
pub struct Options {
    /// Print the load once and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    rpc: RpcOptions,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct LoadSnapshot {
    /// The broker whose view this is.
    reported_by: i32,
    gossip_enabled: bool,
    brokers: Vec<BrokerRow>,
    #[serde(flatten)]
    activity: Activity,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct BrokerRow {
    node_id: i32,
    alive: bool,
    load: Option<Load>,
}

impl From<api::DescribeLoadResponse> for LoadSnapshot {
    fn from(response: api::DescribeLoadResponse) -> LoadSnapshot {
        let rows = response.brokers.into_iter().map(|broker| BrokerRow {
            node_id: broker.node_id,
            alive: broker.alive,
            load: broker.load.map(Load::from),
        });
        LoadSnapshot {
            reported_by: response.node_id,
            gossip_enabled: response.gossip_enabled,
            brokers: rows.collect(),
            activity: Activity::default(),
        }
    }
}

impl Printable for LoadSnapshot {
    fn table(&self) -> String {
        let mut table = Table::new(&[&[">NODE", "ALIVE", "VERSION"][..], &load::HEADERS].concat())
            .wide_only(&["VERSION"]);
        for BrokerRow {
            node_id,
            alive,
            load,
        } in &self.brokers
        {
            let broker = [
                node_id.to_string(),
                if *alive { "yes" } else { "no" }.to_owned(),
                or_dash(load.as_ref().map(|load| &load.version)),
            ];
            table.row(broker.into_iter().chain(Load::cells(load.as_ref())));
        }
        table.render() + &self.activity.tables()
    }

    fn highlighted_word(&self) -> Option<&'static str> {
        Some("no")
    }
}

async fn snapshot(operator: &mut OperatorClient) -> Result<LoadSnapshot, Failure> {
    Ok(load::fetch(operator).await?.into())
}

pub async fn run(context: &Context, options: Options) -> Result<Exit, Failure> {
    let (out, mut operator) = (context.out, OperatorClient::new(context, options.rpc));
    let is_table = out.format == Format::Table;
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    let redraws = is_table && !options.once && io::stdout().is_terminal() && !is_dumb;
    let mut is_first = true;
    let mut show = |snapshot: &LoadSnapshot| {
        if redraws {
            out.data(CLEAR_SCREEN.as_bytes())?;
        } else if is_table && !is_first {
            out.data(b"\n")?;
        }
        out.show(snapshot)?;
        if let Some(why) = &snapshot.activity.incomplete {
            out.warn(&format!("topics or groups are missing: {why}"));
        }
        is_first = false;
        Ok::<(), Failure>(())
    };
    if !options.once {
        operator.use_poll_timeout();
    }
    let (admin, mut sampler) = (operator.kafka(context).await?, Sampler::default());
    let mut poll = async || {
        let brokers = snapshot(&mut operator).await?;
        let activity = Box::pin(sampler.sample(&admin, context.timeout_or(ACTIVITY_TIMEOUT))).await;
        Ok::<_, Failure>(LoadSnapshot {
            activity,
            ..brokers
        })
    };
    if options.once {
        let mut latest = poll().await?;
        // Rates need a second sample.
        if !latest.activity.topics.is_empty() {
            tokio::time::sleep(watch::WATCH_INTERVAL).await;
            latest = poll().await?;
        }
        show(&latest)?;
        return Ok(Exit::Done);
    }
    tokio::select! {
        // Signal handlers are installed before the terminal's mode changes.
        biased;
        ended = watch::print_changes(out, poll, show) => ended,
        Some(()) = keyboard::quit_key(), if redraws => Ok(Exit::Done),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_current_stale_and_unknown_load() {
        let current = api::LoadSample {
            age_ms: 1_900,
            disk_total_bytes: 1_000,
            disk_free_bytes: 250,
            disk_used_bytes: 3 << 30,
            bytes_in_per_second: 5 << 20,
            cpu_millicores: 1_234,
            fsync_micros: Some(420),
            version: "0.1.0".into(),
            ..api::LoadSample::default()
        };
        let stale = api::LoadSample {
            age_ms: 300_000,
            stale: true,
            alarms: vec!["disk_full".into()],
            ..api::LoadSample::default()
        };
        let brokers = (1..).zip([Some(current), Some(stale), None]);
        let brokers = brokers.map(|(node_id, load)| api::BrokerLoadEntry {
            node_id,
            alive: node_id == 1,
            load,
        });
        let response = api::DescribeLoadResponse {
            node_id: 1,
            gossip_enabled: true,
            brokers: brokers.collect(),
        };
        let expected = "\
NODE  ALIVE      DATA  DISK      IN/S  OUT/S     CPU  FSYNC  AGE  ALARMS
   1  yes    3.00 GiB   75%  5.00 MiB    0 B  123.4%  0.4ms   1s  -
   2  no          0 B     -       0 B    0 B    0.0%      -   5m  stale,disk_full
   3  no            -     -         -      -       -      -    -  -
";
        assert_eq!(LoadSnapshot::from(response).table(), expected);
    }
}
