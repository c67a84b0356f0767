//! `logctl tree copy`: copies a subtree from another server, one level at a time.
//!
//! A node's ACL may forbid creating its children. So a parent first gets an ACL that also grants everything to this
//! session, and its real ACL when the whole subtree is there.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::{StreamExt, stream};
use indicatif::ProgressBar;
use logd_client::Tls;
use logd_client::coordination::{Error, ErrorKind, NewNode, NodeAcl, Operation, Session, Stat};
use serde::Serialize;

use super::change::create_parents;
use super::walk::{self, Entry, PIPELINE_DEPTH, child_path};
use crate::context::Context;
use crate::failure::{Exit, Failure};
use crate::interrupt::Interruptible;
use crate::output::{Shown, Table};
use crate::zookeeper::{self, if_exists};
use crate::{args, confirm};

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
    /// Connect to the source with TLS; the value is as for --tls. --digest-file applies to both sides
    #[arg(long, value_name = "PATH")]
    source_tls: Option<PathBuf>,
    /// Skip the confirmation prompt for a destination that is not empty
    #[arg(short, long)]
    yes: bool,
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
struct Summary {
    created: u64,
    updated: u64,
    unchanged: u64,
    /// Ephemeral nodes, and nodes that were deleted during the copy.
    skipped: u64,
    failed: u64,
}

impl Shown for Summary {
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

enum Copied {
    Created,
    Updated,
    Unchanged,
    Skipped,
}

/// What is left to do for a node after its descendants are copied.
struct Pending {
    path: String,
    next_sequence: Option<i64>,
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
    digest_file: Option<&Path>,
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
    let source = zookeeper::with_digest(builder, digest_file)?
        .connect()
        .await;
    let source = source.map_err(|error| {
        Failure::from(error).hint("check the source's address and --source-tls")
    })?;
    let result = async {
        if !options.yes && is_occupied(destination, to).await? {
            confirm::must_be_able_to_ask(false, "copying to a destination that is not empty")?;
            if !confirm::agreed(
                &format!("{to:?} is not empty.\n"),
                "Overwrite nodes that differ?",
            )? {
                context.out.note("nothing was copied");
                return Ok(Exit::Failed);
            }
        }
        let levels = walk::levels(&source, from, usize::MAX).await?;
        let copier = Copier {
            source: &source,
            destination,
            from,
            to,
            next_sequences: next_sequences(&levels),
        };
        let look = format!("logctl tree ls -r {to}");
        let summary = Interruptible::new()
            .run(to, &look, copier.copy(context, &levels))
            .await?;
        context.out.show(&summary)?;
        context.out.note("versions, zxids and times were not preserved; containers and TTL nodes are now persistent");
        match summary.failed {
            0 => Ok(Exit::Done),
            _ => Err(Failure::new(Exit::Failed, "some nodes were not copied")
                .hint("fix the cause and repeat the command; protected nodes need --digest-file or a certificate")),
        }
    };
    let result = result.await;
    zookeeper::close(&source).await;
    result
}

async fn is_occupied(session: &Session, path: &str) -> Result<bool, Error> {
    let own_children = i32::from(path == "/");
    let stat = session.stat(path).await?;
    Ok(stat.is_some_and(|stat| stat.data_length > 0 || stat.num_children > own_children))
}

/// The number that the node's next sequential child gets. `cversion` counts creates and deletes, the counter only
/// creates.
fn sequence_counter(stat: &Stat) -> i64 {
    (i64::from(stat.cversion.cast_unsigned()) + i64::from(stat.num_children)) / 2
}

/// For each parent of sequential nodes, the number after the highest one. A suffix that the parent's counter has not
/// reached, such as a timestamp, is not a sequence number.
fn next_sequences(levels: &[Vec<Entry>]) -> HashMap<&str, i64> {
    let entries = || levels.iter().flatten();
    let parents = entries().filter_map(|entry| Some((entry.path.as_str(), entry.stat?)));
    let parents = parents.filter(|(_, stat)| stat.num_children > 0);
    let counters: HashMap<_, _> = parents
        .map(|(path, stat)| (path, sequence_counter(&stat)))
        .collect();
    let mut next = HashMap::new();
    for (parent, number) in entries().filter_map(|entry| sequence_suffix(&entry.path)) {
        if counters
            .get(parent)
            .is_some_and(|counter| number < *counter)
        {
            let highest = next.entry(parent).or_default();
            *highest = (number + 1).max(*highest);
        }
    }
    next
}

/// The parent, and the ten digits in which the node's name ends.
fn sequence_suffix(path: &str) -> Option<(&str, i64)> {
    let (parent, name) = path.rsplit_once('/')?;
    let digits = name.get(name.len().checked_sub(10)?..)?;
    let number = digits
        .parse()
        .ok()
        .filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some((if parent.is_empty() { "/" } else { parent }, number))
}

struct Copier<'a> {
    source: &'a Session,
    destination: &'a Session,
    from: &'a str,
    to: &'a str,
    next_sequences: HashMap<&'a str, i64>,
}

impl Copier<'_> {
    async fn copy(&self, context: &Context, levels: &[Vec<Entry>]) -> Result<Summary, Failure> {
        let progress = match context.out.is_watched() {
            true => ProgressBar::new(levels.iter().map(|level| level.len() as u64).sum()),
            false => ProgressBar::hidden(),
        };
        let mut summary = Summary::default();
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
        let mut pending = Vec::new();
        for level in levels {
            let entries = level.iter().filter(|entry| !walk::is_reserved(&entry.path));
            let mut copies = stream::iter(entries)
                .map(|entry| self.copy_node(entry))
                .buffered(PIPELINE_DEPTH);
            while let Some(result) = copies.next().await {
                progress.inc(1);
                match result {
                    Ok((copied, rest)) => {
                        pending.extend(rest);
                        *match copied {
                            Copied::Created => &mut summary.created,
                            Copied::Updated => &mut summary.updated,
                            Copied::Unchanged => &mut summary.unchanged,
                            Copied::Skipped => &mut summary.skipped,
                        } += 1;
                    }
                    Err(error) => fail(&mut summary.failed, error)?,
                }
            }
        }
        let mut finishes = stream::iter(pending)
            .map(|node| self.finish(node))
            .buffer_unordered(PIPELINE_DEPTH);
        while let Some(result) = finishes.next().await {
            result.or_else(|error| fail(&mut summary.failed, error.into()))?;
        }
        progress.finish_and_clear();
        Ok(summary)
    }

    async fn copy_node(&self, entry: &Entry) -> Result<(Copied, Option<Pending>), CopyError> {
        let path = match entry.path[self.from.len()..].trim_start_matches('/') {
            "" => self.to.to_owned(),
            relative => child_path(self.to, relative),
        };
        let mut pending = Pending {
            path: path.clone(),
            next_sequence: self.next_sequences.get(entry.path.as_str()).copied(),
            acl: None,
        };
        // The root's data and ACL stay as they are, so a copy cannot open or close the whole tree.
        if path == "/" {
            return Ok((Copied::Unchanged, Some(pending)));
        }
        let read = tokio::try_join!(self.source.get(&entry.path), self.source.acl(&entry.path));
        let found = if_exists(read).map_err(CopyError::at("source"))?;
        let found =
            found.filter(|(node, _)| node.stat.ephemeral_owner == 0 && !walk::is_reserved(&path));
        let Some((node, acl)) = found else {
            return Ok((Copied::Skipped, None));
        };
        if acl
            .iter()
            .any(|entry| entry.scheme == "digest" && entry.id.ends_with(":x"))
        {
            let reason = "the ACL's digests are hidden from clients without the admin permission";
            return Err(CopyError::Node(format!("source {}: {reason}", entry.path)));
        }

        let is_open = acl.contains(&NodeAcl::open());
        let needs_access = !is_open && node.stat.num_children > 0;
        let copied = match if_exists(self.destination.get(&path).await)? {
            None => {
                let new = match node.data {
                    Some(data) => NewNode::new(&path).data(data),
                    None => NewNode::new(&path).null_data(),
                };
                let create = |acl| self.destination.create(new.clone().acl(acl));
                match needs_access {
                    true => with_own_access(&acl, create).await?,
                    false => create(acl.clone()).await?,
                };
                pending.acl = needs_access.then_some(acl);
                Copied::Created
            }
            Some(existing) if existing.stat.ephemeral_owner != 0 => {
                return Err(CopyError::Node(format!(
                    "destination {path}: the node is ephemeral"
                )));
            }
            Some(existing) => {
                let data_differs = existing.data != node.data;
                if data_differs {
                    match node.data {
                        Some(data) => self.destination.set(&path, data, None).await?,
                        None => self.destination.set_null(&path, None).await?,
                    };
                }
                let existing_acl = self.destination.acl(&path).await?;
                pending.acl = (existing_acl != acl).then_some(acl);
                match data_differs || pending.acl.is_some() {
                    true => Copied::Updated,
                    false => Copied::Unchanged,
                }
            }
        };
        let is_pending = pending.acl.is_some() || pending.next_sequence.is_some();
        Ok((copied, is_pending.then_some(pending)))
    }

    async fn finish(&self, node: Pending) -> Result<(), Error> {
        let advanced = match node.next_sequence {
            Some(next) => self.advance_counter(&node.path, next).await,
            None => Ok(()),
        };
        if let Some(acl) = node.acl {
            self.destination.set_acl(&node.path, acl, None).await?;
        }
        advanced
    }

    /// The protocol cannot set a counter, so this creates and deletes a child until the counter is high enough.
    async fn advance_counter(&self, path: &str, next: i64) -> Result<(), Error> {
        let child = child_path(path, COUNTER_CHILD);
        let per_batch = (COUNTER_BATCH_BYTES / (2 * child.len() + 80)).max(1);
        let stat = self.destination.stat(path).await?;
        let missing = stat.map_or(0, |stat| next - sequence_counter(&stat));
        let mut missing = usize::try_from(missing).unwrap_or(0);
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

/// Calls `create` with the ACL plus all permissions for this session's identities. A session without an identity was
/// able to read the source anonymously, and has to grant them to everyone.
async fn with_own_access<T, F: Future<Output = Result<T, Error>>>(
    acl: &[NodeAcl],
    create: impl Fn(Vec<NodeAcl>) -> F,
) -> Result<T, Error> {
    let plus = |entry| [acl, &[entry]].concat();
    match create(plus(NodeAcl::new("auth", "", NodeAcl::ALL))).await {
        Err(error) if error.kind() == ErrorKind::InvalidAcl => create(plus(NodeAcl::open())).await,
        result => result,
    }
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

    #[test]
    fn a_sequence_suffix_has_ten_digits() {
        assert_eq!(sequence_suffix("/q/n-0000000012"), Some(("/q", 12)));
        assert_eq!(sequence_suffix("/0000000003"), Some(("/", 3)));
        for path in ["/q/12", "/q/n-000000012", "/q/ä000000012", "/"] {
            assert_eq!(sequence_suffix(path), None, "{path}");
        }
    }
}
