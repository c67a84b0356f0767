//! `logctl quota`: how many bytes per second somebody may produce and consume, on each broker.

use clap::{Args, Subcommand};
use logd_client::{Admin, Quota};
use serde::Serialize;

use crate::args;
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::output::{Shown, Table, or_dash};

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Set per-broker quotas; a limit that is not given is removed unless --merge is used
    Set {
        #[command(flatten)]
        whose: Whose,
        /// Produce limit in bytes per second, such as 10MiB (producer_byte_rate)
        #[arg(long, value_name = "SIZE", value_parser = args::size, required_unless_present = "consume")]
        produce: Option<usize>,
        /// Consume limit in bytes per second (consumer_byte_rate)
        #[arg(long, value_name = "SIZE", value_parser = args::size)]
        consume: Option<usize>,
        /// Keep the existing limit that this command does not set, instead of removing it
        #[arg(long)]
        merge: bool,
    },
    /// List quotas
    #[command(visible_alias = "ls")]
    List,
    /// Delete the quotas of a user or client id
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        whose: Whose,
    },
}

/// For a user, for a program, or for a user's program.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub struct Whose {
    /// User name, or `*` for the default that applies to each user without a quota
    #[arg(long, value_name = "USER", id = "quota-user")]
    of_user: Option<String>,
    /// Client id, or `*` for the default that applies to each client id without a quota
    #[arg(long, value_name = "ID")]
    of_client: Option<String>,
}

#[derive(Debug, Serialize)]
struct Limits {
    user: Option<String>,
    client_id: Option<String>,
    produce_bytes_per_second: Option<u64>,
    consume_bytes_per_second: Option<u64>,
}

impl From<Quota> for Limits {
    fn from(quota: Quota) -> Limits {
        Limits {
            user: quota.user,
            client_id: quota.client_id,
            produce_bytes_per_second: quota.produce,
            consume_bytes_per_second: quota.consume,
        }
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct AllLimits(Vec<Limits>);

impl Shown for AllLimits {
    fn table(&self) -> String {
        let mut table = Table::new(&["USER", "CLIENT-ID", ">PRODUCE-BYTES/S", ">CONSUME-BYTES/S"]);
        for one in &self.0 {
            table.row([
                or_dash(one.user.as_deref()),
                or_dash(one.client_id.as_deref()),
                or_dash(one.produce_bytes_per_second),
                or_dash(one.consume_bytes_per_second),
            ]);
        }
        table.render()
    }
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    let admin = context.connect().await?.admin();
    match action {
        Action::Set {
            whose,
            produce,
            consume,
            merge,
        } => {
            let mut quota = Quota::of(whose.of_user.as_deref(), whose.of_client.as_deref());
            (quota.produce, quota.consume) = (produce.map(|b| b as u64), consume.map(|b| b as u64));
            set(context, &admin, quota, merge).await?;
        }
        Action::Delete { whose } => {
            let none = Quota::of(whose.of_user.as_deref(), whose.of_client.as_deref());
            admin.set_quota(&none).await?;
            context.out.show_json(&Limits::from(none))?;
        }
        Action::List => {
            let all = admin.quotas().await?.into_iter().map(Limits::from);
            context.out.show(&AllLimits(all.collect()))?;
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
    let existing = admin.quotas().await.unwrap_or_else(|error| {
        context
            .out
            .warn(&format!("cannot read the existing limits: {error}"));
        Vec::new()
    });
    let same_entity = |old: &Quota| old.user == quota.user && old.client_id == quota.client_id;
    let old = existing.into_iter().find(same_entity).unwrap_or_default();
    if merge {
        admin.merge_quota(&quota).await?;
        quota.produce = quota.produce.or(old.produce);
        quota.consume = quota.consume.or(old.consume);
    } else {
        admin.set_quota(&quota).await?;
    }
    for (flag, old, new) in [
        ("--produce", old.produce, quota.produce),
        ("--consume", old.consume, quota.consume),
    ] {
        if let (Some(old), None) = (old, new) {
            context.out.warn(&format!(
                "removed the {flag} limit of {old} bytes/s; use --merge to keep a limit that the command does not set"
            ));
        }
    }
    context.out.show_json(&Limits::from(quota))
}
