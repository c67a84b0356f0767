//! `logctl quota`: the limits of users, client ids and IP addresses, on each broker.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, or_dash};
use logd_client_core::{Admin, Quota, QuotaRate};
use serde::Serialize;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Set per-broker quotas; limits that are not given stay as they are
    #[command(
        override_usage = "logctl quota set [OPTIONS] <--of-user <USER>|--of-client <ID>>\n       \
        logctl quota set [OPTIONS] --of-ip <ADDRESS> --connection-rate <RATE>"
    )]
    Set {
        #[command(flatten)]
        whose: QuotaEntity,
        #[command(flatten)]
        limits: LimitFlags,
        /// Remove the existing limits that this command does not set
        #[arg(long)]
        replace: bool,
        /// Keep them, which is the default
        #[arg(long, conflicts_with = "replace")]
        merge: bool,
    },
    /// List quotas
    #[command(visible_alias = "ls")]
    List,
    /// Delete the quotas of a user, client id or IP address
    #[command(visible_alias = "rm")]
    #[command(
        override_usage = "logctl quota delete [OPTIONS] <--of-user <USER>|--of-client <ID>>\n       \
        logctl quota delete [OPTIONS] --of-ip <ADDRESS>"
    )]
    Delete {
        #[command(flatten)]
        whose: QuotaEntity,
    },
}

/// For a user, for a program, for a user's program, or for an address.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct QuotaEntity {
    /// User name, or `*` for the default that applies to each user without a quota
    #[arg(long, value_name = "USER", id = "quota-user")]
    of_user: Option<String>,
    /// Client id, or `*` for the default that applies to each client id without a quota
    #[arg(long, value_name = "ID")]
    of_client: Option<String>,
    /// IP address, or `*` for the default that applies to each address without a quota
    #[arg(long, value_name = "ADDRESS", value_parser = ip_or_default, conflicts_with_all = ["quota-user", "of_client"])]
    of_ip: Option<String>,
}

impl QuotaEntity {
    fn without_limits(self) -> Quota {
        match self.of_ip {
            Some(ip) => Quota::of_ip(&ip),
            None => Quota::of(self.of_user.as_deref(), self.of_client.as_deref()),
        }
    }
}

/// Parses an IP address into the canonical form in which brokers list it, or `*`.
fn ip_or_default(text: &str) -> Result<String, &'static str> {
    match text.parse::<IpAddr>() {
        Ok(ip) => Ok(ip.to_canonical().to_string()),
        Err(_) if text == "*" => Ok(text.to_owned()),
        Err(_) => Err("expected one IP address, or `*`"),
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct LimitFlags {
    /// Produce limit in bytes per second, such as 10MiB (producer_byte_rate)
    #[arg(long, value_name = "SIZE", value_parser = args::size, conflicts_with = "of_ip")]
    produce: Option<usize>,
    /// Consume limit in bytes per second (consumer_byte_rate)
    #[arg(long, value_name = "SIZE", value_parser = args::size, conflicts_with = "of_ip")]
    consume: Option<usize>,
    /// Time spent on requests, in percent of one thread (request_percentage)
    #[arg(long, value_name = "PERCENT", conflicts_with = "of_ip")]
    request_percentage: Option<QuotaRate>,
    /// Partitions created or deleted per second (controller_mutation_rate)
    #[arg(long, value_name = "RATE", conflicts_with = "of_ip")]
    mutation_rate: Option<QuotaRate>,
    /// New connections per second, with --of-ip (connection_creation_rate)
    #[arg(long, value_name = "RATE", conflicts_with_all = ["quota-user", "of_client"])]
    connection_rate: Option<u32>,
}

#[derive(Debug, Serialize)]
struct QuotaRow {
    user: Option<String>,
    client_id: Option<String>,
    ip: Option<String>,
    produce_bytes_per_second: Option<u64>,
    consume_bytes_per_second: Option<u64>,
    request_percentage: Option<f64>,
    mutation_rate: Option<f64>,
    connection_rate: Option<u32>,
}

impl From<Quota> for QuotaRow {
    fn from(quota: Quota) -> QuotaRow {
        QuotaRow {
            user: quota.user,
            client_id: quota.client_id,
            ip: quota.ip,
            produce_bytes_per_second: quota.produce,
            consume_bytes_per_second: quota.consume,
            request_percentage: quota.request_percentage.map(QuotaRate::get),
            mutation_rate: quota.mutation_rate.map(QuotaRate::get),
            connection_rate: quota.connection_rate,
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct QuotaList(Vec<QuotaRow>);

impl Printable for QuotaList {
    fn table(&self) -> String {
        let mut clients = Table::new(&[
            "USER",
            "CLIENT-ID",
            ">PRODUCE-BYTES/S",
            ">CONSUME-BYTES/S",
            ">REQUEST-%",
            ">MUTATIONS/S",
        ]);
        let mut addresses = Table::new(&["IP", ">CONNECTIONS/S"]);
        for one in &self.0 {
            match &one.ip {
                Some(ip) => addresses.row([ip.clone(), or_dash(one.connection_rate)]),
                None => clients.row([
                    or_dash(one.user.as_deref()),
                    or_dash(one.client_id.as_deref()),
                    or_dash(one.produce_bytes_per_second),
                    or_dash(one.consume_bytes_per_second),
                    or_dash(one.request_percentage),
                    or_dash(one.mutation_rate),
                ]),
            }
        }
        match (clients.is_empty(), addresses.is_empty()) {
            (_, true) => clients.render(),
            (true, false) => addresses.render(),
            (false, false) => format!("{}\n{}", clients.render(), addresses.render()),
        }
    }
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    match action {
        Action::Set {
            whose,
            limits,
            replace,
            merge,
        } => {
            let mut quota = whose.without_limits();
            quota.produce = limits.produce.map(|bytes| bytes as u64);
            quota.consume = limits.consume.map(|bytes| bytes as u64);
            quota.request_percentage = limits.request_percentage;
            quota.mutation_rate = limits.mutation_rate;
            quota.connection_rate = limits.connection_rate;
            set(context, &admin, quota, merge || !replace).await?;
        }
        Action::Delete { whose } => {
            let none = whose.without_limits();
            admin.set_quota(&none).await?;
            context.out.show_json(&QuotaRow::from(none))?;
        }
        Action::List => {
            let all = admin
                .describe_quotas()
                .await?
                .into_iter()
                .map(QuotaRow::from);
            context.out.show(&QuotaList(all.collect()))?;
        }
    }
    Ok(Exit::Done)
}

async fn set(
    context: &Context,
    admin: &Admin,
    mut quota: Quota,
    merge: bool,
) -> Result<(), Failure> {
    // The old limits are only reported, so an ACL that denies reading them must not prevent the change.
    let existing = admin.describe_quotas().await.unwrap_or_else(|error| {
        context
            .out
            .warn(&format!("cannot read the existing limits: {error}"));
        Vec::new()
    });
    let same_entity = |old: &Quota| {
        (&old.user, &old.client_id, &old.ip) == (&quota.user, &quota.client_id, &quota.ip)
    };
    let old = existing.into_iter().find(same_entity).unwrap_or_default();
    if merge {
        admin.merge_quota(&quota).await?;
        quota.produce = quota.produce.or(old.produce);
        quota.consume = quota.consume.or(old.consume);
        quota.request_percentage = quota.request_percentage.or(old.request_percentage);
        quota.mutation_rate = quota.mutation_rate.or(old.mutation_rate);
    } else {
        admin.set_quota(&quota).await?;
    }
    for ((flag, old), (_, new)) in by_flag(&old).into_iter().zip(by_flag(&quota)) {
        if let (Some(old), None) = (old, new) {
            context
                .out
                .note(&format!("removed the {flag} limit of {old}"));
        }
    }
    context.out.show_json(&QuotaRow::from(quota))
}

/// The limits of a user or client id, with their units.
fn by_flag(quota: &Quota) -> [(&'static str, Option<String>); 4] {
    let bytes = |limit| format!("{limit} bytes/s");
    let percent = |limit| format!("{limit}%");
    let partitions = |limit| format!("{limit} partitions/s");
    [
        ("--produce", quota.produce.map(bytes)),
        ("--consume", quota.consume.map(bytes)),
        (
            "--request-percentage",
            quota.request_percentage.map(percent),
        ),
        ("--mutation-rate", quota.mutation_rate.map(partitions)),
    ]
}
