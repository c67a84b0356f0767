//! `logctl lock`: runs a command under a lock, and shows and breaks locks.

mod descendants;
mod forward;
mod run;
pub mod supervisor;

use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::{StreamExt, TryStreamExt, stream};
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table};
use logctl_common::{args, confirm};
use logd_client_core::coordination::{self, Contender, Session};
use logd_client_tools::inspect::times;
use serde::Serialize;

use crate::interrupt::Interruptible;
use crate::zookeeper::{self, if_exists};

/// The parent of all named locks.
const DIRECTORY: &str = "/locks";

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Acquire a lock, run a command, and release the lock when the command exits
    ///
    /// The command gets the lock's name in LOGD_LOCK and a fencing token in LOGD_LOCK_TOKEN. Each holder's token is
    /// higher than that of all earlier holders.
    ///
    /// If the lock cannot be renewed, or logctl is killed or paused, the command and its descendants get SIGTERM and
    /// then SIGKILL before the lock can pass on. That is not enough to protect data: a machine can freeze, and a write
    /// that is already on its way can arrive after the next holder has started. So send the token with every write,
    /// and have the resource reject tokens lower than the highest it has seen.
    ///
    /// Exit codes: the command's own, or 128 plus the signal that ended it; 75 if the lock was not acquired in time,
    /// 76 if it was lost, 126 if the command cannot be executed, 127 if it was not found.
    Run(run::Options),
    /// List the held locks below /locks
    #[command(visible_alias = "ls")]
    List,
    /// Show a lock's holder and waiting contenders
    Show {
        /// The lock's name, or the absolute path of its node
        #[arg(value_parser = LockName::parse)]
        name: LockName,
    },
    /// Ask a lock's holder to stop, and take the lock away if it does not
    Break(BreakOptions),
}

#[derive(Debug, Args)]
pub struct BreakOptions {
    /// The lock's name, or the absolute path of its node
    #[arg(value_parser = LockName::parse)]
    name: LockName,
    /// How long the holder has to release the lock. After that the lock passes on even if the holder still runs
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = args::duration)]
    grace: Duration,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

#[derive(Clone, Debug)]
pub struct LockName {
    name: String,
    path: String,
}

impl LockName {
    fn parse(name: &str) -> Result<LockName, String> {
        let path = match name.find('/') {
            Some(0) if name != "/" => name.to_owned(),
            None if !name.is_empty() => format!("{DIRECTORY}/{name}"),
            _ => {
                return Err(
                    "expected a name without slashes, or an absolute path such as /app/lock"
                        .to_owned(),
                );
            }
        };
        Ok(LockName {
            name: name.to_owned(),
            path: args::node_path(&path)?,
        })
    }
}

#[derive(Debug, Serialize)]
struct ContenderRow {
    token: i64,
    owner: String,
    session_id: String,
    /// Milliseconds since 1970.
    requested_at: i64,
    node: String,
}

impl From<&Contender> for ContenderRow {
    fn from(contender: &Contender) -> ContenderRow {
        ContenderRow {
            token: contender.token,
            owner: String::from_utf8_lossy(&contender.data).into_owned(),
            session_id: zookeeper::session_id(contender.session_id),
            requested_at: contender.created_ms,
            node: contender.path.clone(),
        }
    }
}

#[derive(Debug, Serialize)]
struct HeldLock {
    name: String,
    holder: ContenderRow,
    waiting: Vec<ContenderRow>,
}

impl HeldLock {
    fn new(name: &str, contenders: &[Contender]) -> Option<HeldLock> {
        let (holder, waiting) = contenders.split_first()?;
        Some(HeldLock {
            name: name.to_owned(),
            holder: holder.into(),
            waiting: waiting.iter().map(Into::into).collect(),
        })
    }
}

impl Printable for HeldLock {
    fn table(&self) -> String {
        let mut table = Table::new(&["STATE", ">TOKEN", "REQUESTED", "SESSION", "OWNER"]);
        let waiting = self.waiting.iter().map(|row| ("waiting", row));
        for (state, row) in [("holding", &self.holder)].into_iter().chain(waiting) {
            table.row([
                state.to_owned(),
                row.token.to_string(),
                times::format_local(row.requested_at),
                row.session_id.clone(),
                row.owner.clone(),
            ]);
        }
        table.render()
    }
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct HeldLocks(Vec<HeldLock>);

impl Printable for HeldLocks {
    fn table(&self) -> String {
        let mut table = Table::new(&["LOCK", ">TOKEN", "REQUESTED", ">WAITING", "OWNER"]);
        for lock in &self.0 {
            table.row([
                lock.name.clone(),
                lock.holder.token.to_string(),
                times::format_local(lock.holder.requested_at),
                lock.waiting.len().to_string(),
                lock.holder.owner.clone(),
            ]);
        }
        table.render()
    }
}

#[derive(Debug, Serialize)]
struct BreakResult<'a> {
    name: &'a str,
    token: i64,
    /// `released` by the holder, or `deleted` after the grace period.
    status: &'static str,
}

pub async fn run(
    context: &Context,
    server: zookeeper::Options,
    action: Action,
) -> Result<Exit, Failure> {
    let session;
    let result = match action {
        Action::Run(options) => return run::run(context, &server, options).await,
        Action::List => {
            session = server.connect(context).await?;
            list(context, &session).await
        }
        Action::Show { name } => {
            session = server.connect(context).await?;
            let found = find(&session, &name).await;
            found
                .and_then(|(_, lock)| context.out.show(&lock))
                .map(|()| Exit::Done)
        }
        Action::Break(options) => {
            confirm::require_terminal_or_yes(options.yes, "breaking a lock")?;
            session = server.connect(context).await?;
            break_lock(context, &session, &options).await
        }
    };
    zookeeper::close(&session).await;
    result
}

async fn list(context: &Context, session: &Session) -> Result<Exit, Failure> {
    let mut names = if_exists(session.children(DIRECTORY).await)?.unwrap_or_default();
    names.sort();
    let reads = stream::iter(names).map(|name| async move {
        match session.contenders(&format!("{DIRECTORY}/{name}")).await {
            Err(error) if error.kind() == coordination::ErrorKind::NotAuthorized => {
                context.out.warn(&error.to_string());
                Ok(None)
            }
            contenders => contenders.map(|contenders| HeldLock::new(&name, &contenders)),
        }
    });
    let locks: Vec<_> = reads.buffered(16).try_collect().await?;
    let locks = HeldLocks(locks.into_iter().flatten().collect());
    context.out.show(&locks)?;
    if locks.0.is_empty() {
        context.out.note("no lock is held");
    }
    Ok(Exit::Done)
}

async fn find(session: &Session, lock: &LockName) -> Result<(Contender, HeldLock), Failure> {
    let contenders = session.contenders(&lock.path).await?;
    let found = contenders
        .first()
        .cloned()
        .zip(HeldLock::new(&lock.name, &contenders));
    found.ok_or_else(|| {
        Failure::not_found(format!("lock {:?} is not held", lock.name))
            .hint("`logctl lock list` shows the held locks")
    })
}

/// Affects only the holder that the user was shown, even if the lock has passed on since.
async fn break_lock(
    context: &Context,
    session: &Session,
    options: &BreakOptions,
) -> Result<Exit, Failure> {
    let name = &options.name.name;
    let (holder, lock) = find(session, &options.name).await?;
    if !options.yes && !confirm::prompt(&lock.table(), "Take the lock from its holder?")? {
        context.out.note("the lock was not broken");
        return Ok(Exit::Failed);
    }
    let change = async {
        // Deleting needs another permission than writing, and works on a full disk.
        if let Err(error) = if_exists(session.revoke(&holder).await) {
            context
                .out
                .warn(&format!("cannot ask the holder to stop: {error}"));
        }
        if let Ok(released) =
            tokio::time::timeout(options.grace, wait_until_deleted(session, &holder.path)).await
        {
            return Ok(released.map(|()| false)?);
        }
        Ok(if_exists(session.delete(&holder.path, None).await)?.is_some())
    };
    let (what, show_command) = (format!("lock {name:?}"), format!("logctl lock show {name}"));
    let was_deleted = Interruptible::new()
        .run(&what, &show_command, change)
        .await?;
    match was_deleted {
        true => context.out.warn(
            "the holder did not release the lock in time and may still run; its node was deleted",
        ),
        false => context.out.note("the holder released the lock"),
    }
    context.out.show_json(&BreakResult {
        name,
        token: holder.token,
        status: if was_deleted { "deleted" } else { "released" },
    })?;
    Ok(Exit::Done)
}

async fn wait_until_deleted(session: &Session, path: &str) -> Result<(), coordination::Error> {
    while let Some((_, watch)) = if_exists(session.get_and_watch(path).await)? {
        watch.changed().await?;
    }
    Ok(())
}
