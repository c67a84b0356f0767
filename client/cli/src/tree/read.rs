//! `logctl tree ls`, `get` and `watch`.

use std::io::{self, IsTerminal};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use logctl_common::args;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{self, Format, Printable, Table, or_dash};
use logctl_common::signals::{Signals, reader_gone};
use logctl_common::terminal;
use logd_client_core::coordination::{EventKind, NodeAcl, Session, Stat};
use logd_client_tools::inspect::times;
use serde::Serialize;

use super::walk;
use crate::zookeeper::{self, if_exists};

#[derive(Debug, Args)]
pub struct ListOptions {
    /// The node's absolute path
    #[arg(default_value = "/", value_parser = args::node_path)]
    path: String,
    /// List all descendants
    #[arg(short, short_alias = 'R', long)]
    recursive: bool,
}

#[derive(Debug, Args)]
pub struct GetOptions {
    /// The node's absolute path
    #[arg(value_parser = args::node_path)]
    path: String,
    /// Show the node's versions, times and ACL instead of its data; JSON always has both
    #[arg(short, long)]
    stat: bool,
    /// Do not escape control characters on a terminal; files and pipes always get the exact bytes
    #[arg(long, conflicts_with = "stat")]
    raw: bool,
}

#[derive(Debug, Args)]
pub struct WatchOptions {
    /// The node's absolute path; the node need not exist
    #[arg(value_parser = args::node_path)]
    path: String,
    /// Exit after this many events
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
}

#[derive(Debug, Serialize)]
struct StatRow {
    size: i32,
    children: i32,
    version: i32,
    children_version: i32,
    acl_version: i32,
    created_zxid: i64,
    modified_zxid: i64,
    /// Milliseconds since 1970.
    created_at: i64,
    modified_at: i64,
    ephemeral_owner: Option<String>,
}

impl From<Stat> for StatRow {
    fn from(stat: Stat) -> StatRow {
        StatRow {
            size: stat.data_length,
            children: stat.num_children,
            version: stat.version,
            children_version: stat.cversion,
            acl_version: stat.aversion,
            created_zxid: stat.czxid,
            modified_zxid: stat.mzxid,
            created_at: stat.ctime,
            modified_at: stat.mtime,
            ephemeral_owner: (stat.ephemeral_owner != 0)
                .then(|| zookeeper::session_id(stat.ephemeral_owner)),
        }
    }
}

/// The server's own nodes have the time 0.
fn time(milliseconds: i64) -> Option<String> {
    (milliseconds != 0).then(|| times::format_local(milliseconds))
}

#[derive(Debug, Serialize)]
struct ListRow {
    path: String,
    /// Null for a node that the user may not read.
    stat: Option<StatRow>,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct Listing(Vec<ListRow>);

impl Printable for Listing {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            "PATH",
            ">SIZE",
            ">CHILDREN",
            ">VERSION",
            "MODIFIED",
            "EPHEMERAL-OWNER",
        ]);
        for row in &self.0 {
            let stat = row.stat.as_ref();
            table.row([
                row.path.clone(),
                or_dash(stat.map(|stat| stat.size)),
                or_dash(stat.map(|stat| stat.children)),
                or_dash(stat.map(|stat| stat.version)),
                or_dash(stat.and_then(|stat| time(stat.modified_at))),
                or_dash(stat.and_then(|stat| stat.ephemeral_owner.as_ref())),
            ]);
        }
        table.render()
    }
}

pub async fn list(
    context: &Context,
    session: &Session,
    options: ListOptions,
) -> Result<Exit, Failure> {
    // The walk tolerates unreadable nodes, but the one that the user named has to be readable.
    if_exists(session.children(&options.path).await)?;
    let depth = if options.recursive { usize::MAX } else { 1 };
    let levels = walk::levels(session, &options.path, depth).await?;
    let rows = levels.into_iter().skip(1).flatten().map(|entry| ListRow {
        path: entry.path,
        stat: entry.stat.map(Into::into),
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|a, b| a.path.split('/').cmp(b.path.split('/')));
    let unreadable = rows.iter().filter(|row| row.stat.is_none()).count() as u64;
    context.out.show(&Listing(rows))?;
    let message = format!(
        "not authorized to read {}",
        output::count(unreadable, "node")
    );
    match unreadable {
        0 => {}
        _ if options.recursive => {
            let message = format!("{message}, so the list may lack descendants");
            return Err(Failure::new(Exit::Failed, message));
        }
        _ => context.out.warn(&message),
    }
    Ok(Exit::Done)
}

#[derive(Debug, Serialize)]
struct NodeDetails {
    path: String,
    data: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_encoding: Option<&'static str>,
    stat: StatRow,
    /// Entries in the form of ZooKeeper's shell, such as `world:anyone:cdrwa`.
    acl: Vec<String>,
}

impl Printable for NodeDetails {
    fn table(&self) -> String {
        let stat = &self.stat;
        let mut table = Table::new(&["FIELD", "VALUE"]);
        let size = self.data.as_ref().map(|_| stat.size.to_string());
        for (field, value) in [
            ("size", size.unwrap_or_else(|| "null".to_owned())),
            ("children", stat.children.to_string()),
            ("version", stat.version.to_string()),
            ("children version", stat.children_version.to_string()),
            ("ACL version", stat.acl_version.to_string()),
            ("created", or_dash(time(stat.created_at))),
            ("modified", or_dash(time(stat.modified_at))),
            ("created zxid", stat.created_zxid.to_string()),
            ("modified zxid", stat.modified_zxid.to_string()),
            ("ephemeral owner", or_dash(stat.ephemeral_owner.as_ref())),
        ] {
            table.row([field.to_owned(), value]);
        }
        for entry in &self.acl {
            table.row(["ACL".to_owned(), entry.clone()]);
        }
        table.render()
    }
}

pub async fn get(
    context: &Context,
    session: &Session,
    options: GetOptions,
) -> Result<Exit, Failure> {
    let path = options.path;
    let node = if_exists(session.get(&path).await)?.ok_or_else(|| walk::not_found(&path))?;
    if context.out.format == Format::Table && !options.stat {
        let data = node.data.unwrap_or_default();
        if options.raw || !io::stdout().is_terminal() {
            return context.out.data(&data).map(|()| Exit::Done);
        }
        let mut text = Vec::new();
        terminal::escape(&data, &mut text);
        if text.last().is_some_and(|last| *last != b'\n') {
            text.push(b'\n');
        }
        return context.out.data(&text).map(|()| Exit::Done);
    }
    let (data, data_encoding) = match node
        .data
        .as_deref()
        .map(|data| (data, str::from_utf8(data)))
    {
        None => (None, None),
        Some((_, Ok(text))) => (Some(text.to_owned()), None),
        Some((data, Err(_))) => (Some(BASE64_STANDARD.encode(data)), Some("base64")),
    };
    let details = NodeDetails {
        acl: session
            .acl(&path)
            .await?
            .iter()
            .map(NodeAcl::to_string)
            .collect(),
        path,
        data,
        data_encoding,
        stat: node.stat.into(),
    };
    context.out.show(&details)?;
    Ok(Exit::Done)
}

pub async fn watch(
    context: &Context,
    session: &Session,
    options: WatchOptions,
) -> Result<Exit, Failure> {
    let mut signals = Signals::listen();
    let mut reader_gone = std::pin::pin!(reader_gone());
    let mut events = session.watch_tree(&options.path).await?;
    context.out.note(&format!("watching {}", options.path));
    for _ in 0..options.count.unwrap_or(u64::MAX) {
        let event = tokio::select! {
            event = events.next() => event?,
            exit = signals.next() => return Ok(exit),
            () = &mut reader_gone => break,
        };
        let kind = match event.kind {
            EventKind::Created => "created",
            EventKind::Deleted => "deleted",
            EventKind::Missed => {
                context
                    .out
                    .warn("changes may have been missed, because of a reconnect or a slow reader");
                "missed"
            }
            _ => "changed",
        };
        let mut line = Vec::new();
        match context.out.format {
            Format::Json => {
                let json = serde_json::json!({"event": kind, "path": event.path});
                terminal::escape_json(&json.to_string(), &mut line);
            }
            Format::Table => {
                terminal::escape(format!("{kind:<7}  {}", event.path).as_bytes(), &mut line)
            }
        }
        line.push(b'\n');
        context.out.data(&line)?;
    }
    Ok(Exit::Done)
}
