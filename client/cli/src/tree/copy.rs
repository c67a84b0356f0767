//! `logctl tree copy`: copies a subtree from another server, one level at a time.
//!
//! A node's ACL may forbid creating its children. So a parent first gets an ACL that also grants everything to this
//! session, and its real ACL when the whole subtree is there.

use std::cell::Cell;
use std::collections::HashSet;
use std::path::PathBuf;

use clap::Args;
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count};
use logctl_common::{args, confirm};
use logd_client_core::Tls;
use logd_client_core::coordination::{
    Error, ErrorKind, NewNode, NodeAcl, Operation, Session, Stat,
};
use serde::Serialize;

use super::change::create_parents;
use super::walk::{self, Entry, PIPELINE_DEPTH, child_path};
use crate::interrupt::Interruptible;
use crate::zookeeper::{self, if_exists};

/// The child that is created and deleted to advance a sequence counter. It is never visible.
const COUNTER_CHILD: &str = ".logctl-copy";

/// The size of a `multi` that advances a sequence counter.
const COUNTER_BATCH_BYTES: usize = 256 << 10;

/// Further failures are only counted.
const REPORTED_FAILURES: u64 = 20;

#[derive(Debug, Args)]
pub struct Options {
    /// The source as a ZooKeeper connect string, such as zk-1:2181,zk-2:2181/solr; without a path, the whole tree
    #[arg(value_name = "HOST:PORT,..[/PATH]", value_parser = Source::parse)]
    source: Source,
    /// The destination's absolute path [default: the source's path]
    #[arg(value_parser = args::node_path)]
    path: Option<String>,
    /// Connect to the source with TLS; the value is as for --tls
    #[arg(long, value_name = "PATH")]
    source_tls: Option<PathBuf>,
    /// Like --digest-file, for the source; without --source-tls the password is sent in plaintext
    #[arg(long, value_name = "FILE")]
    source_digest_file: Option<PathBuf>,
    /// Copy to / although the source's own node has data, which the root does not get
    #[arg(long)]
    skip_root_data: bool,
    /// Skip the confirmation prompt for a destination that has contents or an ACL
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    pub(super) limit: super::RequestLimit,
}

#[derive(Clone, Debug)]
struct Source {
    addresses: Vec<String>,
    path: String,
}

impl Source {
    fn parse(text: &str) -> Result<Source, String> {
        let (addresses, path) = text
            .find('/')
            .map_or((text, "/"), |slash| text.split_at(slash));
        Ok(Source {
            addresses: addresses
                .split(',')
                .map(args::zookeeper)
                .collect::<Result<_, _>>()?,
            path: args::node_path(path)?,
        })
    }
}

#[derive(Debug, Default, Serialize)]
struct CopySummary {
    created: u64,
    updated: u64,
    unchanged: u64,
    /// Ephemeral nodes, and nodes that were deleted during the copy.
    skipped: u64,
    failed: u64,
}

impl Printable for CopySummary {
    fn table(&self) -> String {
        let mut table = Table::new(&[">CREATED", ">UPDATED", ">UNCHANGED", ">SKIPPED", ">FAILED"]);
        let counts = [
            self.created,
            self.updated,
            self.unchanged,
            self.skipped,
            self.failed,
        ];
        table.row(counts.map(|count| count.to_string()));
        table.render()
    }
}

enum CopyOutcome {
    Created,
    Updated,
    Unchanged,
    Skipped,
}

/// What is left to do for a node after its descendants are copied.
struct DeferredUpdate {
    path: String,
    counter: u32,
    acl: Option<Vec<NodeAcl>>,
}

enum CopyError {
    /// Affects one node; the copy continues.
    Node(String),
    Fatal(Error),
}

impl CopyError {
    fn at(side: &str) -> impl Fn(Error) -> CopyError {
        move |error| match error.kind() {
            ErrorKind::NotAuthorized
            | ErrorKind::InvalidAcl
            | ErrorKind::InvalidRequest
            | ErrorKind::NoNode
            | ErrorKind::NodeExists => CopyError::Node(format!("{side} {error}")),
            _ => CopyError::Fatal(error),
        }
    }
}

impl From<Error> for CopyError {
    fn from(error: Error) -> CopyError {
        CopyError::at("destination")(error)
    }
}

pub async fn run(
    context: &Context,
    destination: &Session,
    options: Options,
) -> Result<Exit, Failure> {
    let from = &options.source.path;
    let to = options.path.as_ref().unwrap_or(from);
    if walk::is_reserved(from) || walk::is_reserved(to) {
        return Err(Failure::usage(
            "/zookeeper belongs to the server and cannot be copied",
        ));
    }
    let mut builder =
        Session::builder(&options.source.addresses).request_timeout(context.timeout());
    if let Some(path) = &options.source_tls {
        builder = builder.tls(
            Tls::read(path).map_err(|error| Failure::usage(format!("--source-tls: {error}")))?,
        );
    }
    let source = zookeeper::with_digest(builder, options.source_digest_file.as_deref())?
        .connect()
        .await;
    let source = source.map_err(|error| {
        Failure::from(error).hint("check the source's address and --source-tls")
    })?;
    let copier = Copier {
        source: &source,
        destination,
        from,
        to,
        temporary_acls: Cell::new(0),
    };
    let result = copier.run(context, &options).await;
    if let nodes @ 1.. = copier.temporary_acls.get() {
        context.out.warn(&format!(
            "the ACL of {} still grants everything to logctl's identity; repeat the copy until it succeeds",
            count(nodes, "node")
        ));
    }
    zookeeper::close(&source).await;
    result
}

/// The number that the node's next sequential child gets. `cversion` counts creates and deletes, the counter only
/// creates. The root's `cversion` starts at -1.
fn sequence_counter(stat: &Stat) -> u32 {
    stat.cversion
        .wrapping_add(stat.num_children)
        .cast_unsigned()
        / 2
}

fn is_below(path: &str, ancestor: &str) -> bool {
    path != ancestor && path.starts_with(&child_path(ancestor, ""))
}

struct Copier<'a> {
    source: &'a Session,
    destination: &'a Session,
    from: &'a str,
    to: &'a str,
    /// The nodes that do not have their real ACL yet.
    temporary_acls: Cell<u64>,
}

impl Copier<'_> {
    async fn run(&self, context: &Context, options: &Options) -> Result<Exit, Failure> {
        let (from, to) = (self.from, self.to);
        let root = self
            .source
            .stat(from)
            .await?
            .ok_or_else(|| walk::not_found(from))?;
        // Within one tree, the copy would overwrite nodes before it has read them.
        if (is_below(from, to) || is_below(to, from))
            && self.destination.stat(from).await.ok() == Some(Some(root))
        {
            return Err(Failure::usage(format!(
                "{from} and {to} overlap in the same tree"
            )));
        }
        if to == "/" && root.data_length > 0 && !options.skip_root_data {
            let message = format!(
                "{from} has data, which a copy cannot give to the root node; nothing was copied"
            );
            return Err(Failure::new(Exit::Failed, message)
                .hint("copy to another path, or pass --skip-root-data"));
        }
        if !options.yes && self.is_occupied().await? {
            confirm::require_terminal_or_yes(
                false,
                "copying to a destination that has contents or an ACL",
            )?;
            if !confirm::prompt(
                &format!("{to:?} has contents or an ACL.\n"),
                "Overwrite nodes that differ?",
            )? {
                context.out.note("nothing was copied");
                return Ok(Exit::Failed);
            }
        }
        let levels = walk::levels(self.source, from, usize::MAX).await?;
        let list_command = format!("logctl tree ls -r {to}");
        let summary = Interruptible::new()
            .run(to, &list_command, self.copy(context, &levels))
            .await?;
        context.out.show(&summary)?;
        context.out.note("versions, zxids and times were not preserved; containers and TTL nodes are now persistent");
        match summary.failed {
            0 => Ok(Exit::Done),
            _ => Err(Failure::new(Exit::Failed, "some nodes were not copied").hint(
                "fix the cause and repeat the command; protected nodes need --source-digest-file and --digest-file, or \
                 certificates",
            )),
        }
    }

    async fn is_occupied(&self) -> Result<bool, Error> {
        Ok(match self.destination.stat(self.to).await? {
            None => false,
            Some(stat) if self.to == "/" => stat.num_children > 1,
            Some(stat) => {
                stat.data_length > 0
                    || stat.num_children > 0
                    || self.destination.acl(self.to).await? != [NodeAcl::open()]
            }
        })
    }

    fn destination_path(&self, entry: &Entry) -> String {
        match entry.path[self.from.len()..].trim_start_matches('/') {
            "" => self.to.to_owned(),
            relative => child_path(self.to, relative),
        }
    }

    async fn copy(&self, context: &Context, levels: &[Vec<Entry>]) -> Result<CopySummary, Failure> {
        let progress = match context.out.shows_progress() {
            true => ProgressBar::new(levels.iter().map(|level| level.len() as u64).sum()),
            false => ProgressBar::hidden(),
        };
        let mut summary = CopySummary::default();
        let fail = |failed: &mut u64, error| match error {
            CopyError::Fatal(error) => {
                Err(Failure::from(error).hint("the copy is incomplete; it can be repeated"))
            }
            CopyError::Node(message) => {
                *failed += 1;
                if *failed <= REPORTED_FAILURES {
                    progress.suspend(|| context.out.fail(&Failure::new(Exit::Failed, message)));
                }
                Ok(())
            }
        };
        create_parents(self.destination, self.to).await?;
        let (mut pending, mut incomplete) = (Vec::new(), HashSet::new());
        for level in levels {
            let entries = level.iter().filter(|entry| !walk::is_reserved(&entry.path));
            let copies = stream::iter(entries)
                .map(|entry| async move { (entry, self.copy_node(entry).await) });
            let mut copies = copies.buffered(PIPELINE_DEPTH);
            while let Some((entry, result)) = copies.next().await {
                progress.inc(1);
                match result {
                    Ok((copied, rest)) => {
                        pending.extend(rest);
                        *match copied {
                            CopyOutcome::Created => &mut summary.created,
                            CopyOutcome::Updated => &mut summary.updated,
                            CopyOutcome::Unchanged => &mut summary.unchanged,
                            CopyOutcome::Skipped => &mut summary.skipped,
                        } += 1;
                    }
                    Err(error) => {
                        let path = self.destination_path(entry);
                        incomplete
                            .extend(path.rsplit_once('/').map(|(parent, _)| parent.to_owned()));
                        fail(&mut summary.failed, error)?;
                    }
                }
            }
        }
        progress.finish_and_clear();
        // With its real ACL, a parent might refuse the missing children when the copy is repeated.
        pending.retain(|node| !incomplete.contains(&node.path));
        let mut finishes = stream::iter(pending)
            .map(|node| self.finish(context, node))
            .buffer_unordered(PIPELINE_DEPTH);
        while let Some(result) = finishes.next().await {
            result.or_else(|error| fail(&mut summary.failed, error.into()))?;
        }
        Ok(summary)
    }

    async fn copy_node(
        &self,
        entry: &Entry,
    ) -> Result<(CopyOutcome, Option<DeferredUpdate>), CopyError> {
        let path = self.destination_path(entry);
        let mut pending = DeferredUpdate {
            path: path.clone(),
            counter: entry.stat.as_ref().map_or(0, sequence_counter),
            acl: None,
        };
        // The root's data and ACL stay as they are, so a copy cannot change the access to the whole
        // tree.
        if path == "/" {
            return Ok((CopyOutcome::Unchanged, Some(pending)));
        }
        if walk::is_reserved(&path) {
            return Err(CopyError::Node(format!(
                "destination {path}: the path belongs to the server"
            )));
        }
        let read = tokio::try_join!(self.source.get(&entry.path), self.source.acl(&entry.path));
        let found = if_exists(read).map_err(CopyError::at("source"))?;
        let Some((node, acl)) = found.filter(|(node, _)| node.stat.ephemeral_owner == 0) else {
            return Ok((CopyOutcome::Skipped, None));
        };
        if acl
            .iter()
            .any(|entry| entry.scheme == "digest" && entry.id.ends_with(":x"))
        {
            let reason = "the ACL's digests are hidden from clients without the admin permission";
            return Err(CopyError::Node(format!("source {}: {reason}", entry.path)));
        }

        let is_open = acl.contains(&NodeAcl::open());
        let is_parent = pending.counter > 0 || node.stat.num_children > 0;
        let mut defer_acl = || {
            self.temporary_acls.update(|nodes| nodes + 1);
            pending.acl = Some(acl.clone());
        };
        let copied = match if_exists(self.destination.get(&path).await)? {
            None => {
                let new = match node.data {
                    Some(data) => NewNode::new(&path).data(data),
                    None => NewNode::new(&path).null_data(),
                };
                let create = |acl| self.destination.create(new.clone().acl(acl));
                if is_parent && !is_open {
                    create(with_own_access(&acl)).await?;
                    defer_acl();
                } else {
                    create(acl.clone()).await?;
                }
                CopyOutcome::Created
            }
            Some(existing) if existing.stat.ephemeral_owner != 0 => {
                return Err(CopyError::Node(format!(
                    "destination {path}: the node is ephemeral"
                )));
            }
            Some(existing) => {
                let data_differs = existing.data != node.data;
                let acl_differs = self.destination.acl(&path).await? != acl;
                // The ACL comes first, so that the old one never exposes the new data.
                let set_acl = |acl| self.destination.set_acl(&path, acl, None);
                if acl_differs && !is_open && (is_parent || data_differs) {
                    set_acl(with_own_access(&acl)).await?;
                    defer_acl();
                } else if acl_differs {
                    set_acl(acl.clone()).await?;
                }
                if data_differs {
                    match node.data {
                        Some(data) => self.destination.set(&path, data, None).await?,
                        None => self.destination.set_null(&path, None).await?,
                    };
                }
                match data_differs || acl_differs {
                    true => CopyOutcome::Updated,
                    false => CopyOutcome::Unchanged,
                }
            }
        };
        Ok((
            copied,
            (is_parent || pending.acl.is_some()).then_some(pending),
        ))
    }

    async fn finish(&self, context: &Context, node: DeferredUpdate) -> Result<(), Error> {
        self.advance_counter(context, &node.path, node.counter)
            .await?;
        if let Some(acl) = node.acl {
            self.destination.set_acl(&node.path, acl, None).await?;
            self.temporary_acls.update(|nodes| nodes - 1);
        }
        Ok(())
    }

    /// The protocol cannot set a counter, so this creates and deletes a child until the counter is high enough. A
    /// parent without sequential children needs it too, since applications use deleted ones as unique ids.
    async fn advance_counter(
        &self,
        context: &Context,
        path: &str,
        target: u32,
    ) -> Result<(), Error> {
        let child = child_path(path, COUNTER_CHILD);
        let per_batch = (COUNTER_BATCH_BYTES / (2 * child.len() + 80)).max(1);
        let stat = self.destination.stat(path).await?;
        let mut missing =
            stat.map_or(0, |stat| target.saturating_sub(sequence_counter(&stat))) as usize;
        if missing > 100 * per_batch {
            context.out.note(&format!(
                "advancing the sequence counter of {path} by {missing}"
            ));
        }
        while missing > 0 {
            let pairs = missing.min(per_batch);
            let pair = |_| {
                [
                    Operation::create(NewNode::new(&child)),
                    Operation::delete(&child, None),
                ]
            };
            self.destination
                .multi((0..pairs).flat_map(pair).collect())
                .await?;
            missing -= pairs;
        }
        Ok(())
    }
}

/// The ACL plus all permissions for this session's identities. A server refuses it if there is none.
fn with_own_access(acl: &[NodeAcl]) -> Vec<NodeAcl> {
    [acl, &[NodeAcl::new("auth", "", NodeAcl::ALL)]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_a_connect_string() {
        let source = Source::parse("zk-1,[::1]:2182/solr/a").unwrap();
        assert_eq!(source.addresses, ["zk-1:2181", "[::1]:2182"]);
        assert_eq!(source.path, "/solr/a");
        assert_eq!(Source::parse("zk-1").unwrap().path, "/");
        assert!(Source::parse("/solr").is_err());
    }
}
