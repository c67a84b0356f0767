//! A local copy of a subtree, kept current by a persistent recursive watch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::PIPELINE_DEPTH;
use super::error::{Error, ErrorKind};
use super::node::{Node, child_path};
use super::session::Session;
use super::watch::{EventKind, TreeWatch};

/// What a node costs beside its path and data.
const NODE_OVERHEAD_BYTES: usize = 200;

/// The most changed nodes that are read before the cache is updated.
const BATCH_NODES: usize = 1024;

const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A local copy of a node and its descendants. Reading it sends no request.
///
/// The copy lags behind the server, and may show only part of a `multi` for a moment. During an outage it keeps its
/// contents, and afterwards it is read again. It omits nodes that the session may not read. A node's `stat` is from
/// when its data was last read, so it does not follow changes of its children. Watches do not report ACL
/// changes, so a node that becomes unreadable keeps its last state until the next reconnect.
#[derive(Debug)]
pub struct Cache {
    contents: watch::Receiver<Contents>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Contents {
    nodes: BTreeMap<String, Node>,
    bytes: usize,
    failure: Option<Error>,
}

impl Contents {
    fn nodes(&self) -> Result<&BTreeMap<String, Node>, Error> {
        self.failure.clone().map_or(Ok(&self.nodes), Err)
    }

    fn update(&mut self, path: String, node: Option<Node>) {
        let fixed = NODE_OVERHEAD_BYTES + path.len();
        let size = |node: &Node| fixed + node.data.as_ref().map_or(0, |data| data.len());
        self.bytes += node.as_ref().map_or(0, size);
        let old = match node {
            Some(node) => self.nodes.insert(path, node),
            None => self.nodes.remove(&path),
        };
        self.bytes -= old.as_ref().map_or(0, size);
    }
}

impl Session {
    /// Reads the subtree at `path`, which need not exist yet, and keeps the copy current. The cache fails if it
    /// outgrows `max_bytes`, counting paths, data and 200 bytes per node.
    ///
    /// # Errors
    /// Fails if the subtree cannot be read or is too large.
    pub async fn cache(&self, path: &str, max_bytes: usize) -> Result<Cache, Error> {
        let updater = Updater {
            session: self.clone(),
            root: path.to_owned(),
            max_bytes,
        };
        // The watch is set first, so it covers every change after the read.
        let events = self.watch_tree(path).await?;
        let (sender, contents) = watch::channel(updater.load().await?);
        let task = tokio::spawn(async move {
            let failure = updater.follow(events, &sender).await;
            sender.send_modify(|contents| contents.failure = Some(failure));
        });
        Ok(Cache { contents, task })
    }
}

impl Cache {
    /// Returns the node at an absolute path.
    ///
    /// # Errors
    /// As [`changed`](Cache::changed).
    pub fn get(&self, path: &str) -> Result<Option<Node>, Error> {
        Ok(self.contents.borrow().nodes()?.get(path).cloned())
    }

    /// Returns all nodes by absolute path. Their data is shared, not copied.
    ///
    /// # Errors
    /// As [`changed`](Cache::changed).
    pub fn snapshot(&self) -> Result<BTreeMap<String, Node>, Error> {
        self.contents.borrow().nodes().cloned()
    }

    /// Waits until the cache has been updated since the last call. Cancel safe.
    ///
    /// # Errors
    /// Fails once the cache is no longer kept current: the session has ended, or the subtree has outgrown the limit.
    pub async fn changed(&mut self) -> Result<(), Error> {
        let is_running = self.contents.changed().await.is_ok();
        match &self.contents.borrow().failure {
            Some(failure) => Err(failure.clone()),
            None if is_running => Ok(()),
            None => Err(Error::closed()),
        }
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Updater {
    session: Session,
    root: String,
    max_bytes: usize,
}

fn if_readable<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NotAuthorized) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Updater {
    async fn follow(&self, mut events: TreeWatch, contents: &watch::Sender<Contents>) -> Error {
        let mut is_stale = false;
        loop {
            let result = match is_stale {
                true => self.load().await.map(|loaded| {
                    contents.send_replace(loaded);
                    false
                }),
                false => self.apply_events(&mut events, contents).await,
            };
            is_stale = match result {
                Ok(is_stale) => is_stale,
                Err(error) if error.is_transient() => {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    true
                }
                Err(error) => return error,
            };
        }
    }

    /// Reads the nodes that the next events name. Returns whether events were missed.
    async fn apply_events(
        &self,
        events: &mut TreeWatch,
        contents: &watch::Sender<Contents>,
    ) -> Result<bool, Error> {
        let mut paths = BTreeSet::new();
        let mut next = Some(events.next().await);
        while let Some(event) = next.transpose()? {
            if event.kind == EventKind::Missed {
                return Ok(true);
            }
            paths.insert(event.path);
            let has_space = paths.len() < BATCH_NODES;
            next = has_space.then(|| events.next().now_or_never()).flatten();
        }
        let mut reads = stream::iter(paths)
            .map(|path| self.read(path))
            .buffered(PIPELINE_DEPTH);
        while let Some((path, node)) = reads.next().await.transpose()? {
            contents.send_modify(|contents| contents.update(path, node));
            self.check_size(contents.borrow().bytes)?;
        }
        Ok(false)
    }

    async fn load(&self) -> Result<Contents, Error> {
        let mut contents = Contents::default();
        let mut level = vec![self.root.clone()];
        while !level.is_empty() {
            let paths = stream::iter(std::mem::take(&mut level));
            let mut reads = paths
                .map(|path| self.read_with_children(path))
                .buffered(PIPELINE_DEPTH);
            while let Some((path, node, children)) = reads.next().await.transpose()? {
                level.extend(children.iter().map(|name| child_path(&path, name)));
                contents.update(path, node);
                self.check_size(contents.bytes + level.len() * NODE_OVERHEAD_BYTES)?;
            }
        }
        Ok(contents)
    }

    async fn read(&self, path: String) -> Result<(String, Option<Node>), Error> {
        let node = if_readable(self.session.get(&path).await)?;
        Ok((path, node))
    }

    async fn read_with_children(
        &self,
        path: String,
    ) -> Result<(String, Option<Node>, Vec<String>), Error> {
        let (path, node) = self.read(path).await?;
        let children = match &node {
            Some(node) if node.stat.num_children > 0 => {
                if_readable(self.session.children(&path).await)?
            }
            _ => None,
        };
        Ok((path, node, children.unwrap_or_default()))
    }

    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.max_bytes {
            return Ok(());
        }
        let (root, limit) = (&self.root, self.max_bytes);
        let message = format!("{root}: the subtree exceeds the cache's limit of {limit} bytes");
        Err(Error::new(ErrorKind::QuotaExceeded, message))
    }
}
