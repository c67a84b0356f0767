//! Fair, exclusive locks with fencing tokens.
//!
//! Each contender creates an ephemeral sequential node below the lock's path and watches its predecessor. The first
//! node holds the lock. One task owns a contender's node from before its creation until it is deleted, so neither a
//! cancelled call nor a lost response leaves a node behind.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::error::{Error, ErrorKind, if_exists};
use super::node::{CreateMode, NewNode, Operation, child_path, parent_path, validate_path};
use super::session::Session;
use super::{PIPELINE_DEPTH, lease};

/// What precedes the sequence number in the names of Curator's nodes and ours, and of kazoo's two kinds.
const MARKERS: [&str; 3] = ["-lock-", "__lock__", "__rlock__"];

/// The node data with which Curator's `Revoker` asks a holder to release its lock.
const REVOKE: &[u8] = b"__REVOKE__";

/// Timers stand still while the machine is suspended, so the lease is compared with the clock this often.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// A held lock. Dropping it releases the lock in the background.
///
/// A process can be paused between any check and its next action, and the lock can pass on meanwhile. So send the
/// [`token`](Lock::token) with every write, and have the resource reject tokens lower than the highest it has seen.
#[derive(Debug)]
#[must_use = "dropping a lock releases it"]
pub struct Lock {
    session: Session,
    node: OwnNode,
    /// Dropping the receiver tells the task to delete the node.
    loss: watch::Receiver<Option<LockLoss>>,
    task: JoinHandle<Result<(), Error>>,
}

/// Why a [`Lock`] is no longer held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockLoss {
    /// No request was answered for three quarters of the session timeout, so the session may soon expire.
    Disconnected,
    /// The session has expired or was closed.
    SessionEnded,
    /// Another client asked for the lock to be released, with [`Session::revoke`].
    Revoked,
    /// Another client deleted the lock's node.
    Deleted,
}

impl fmt::Display for LockLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LockLoss::Disconnected => "the session was not renewed in time",
            LockLoss::SessionEnded => "the session has ended",
            LockLoss::Revoked => "another client revoked it",
            LockLoss::Deleted => "another client deleted its node",
        })
    }
}

/// The holder of a lock, or a client that waits for it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contender {
    /// The path of the contender's node.
    pub path: String,
    /// The fencing token that the contender has or will have.
    pub token: i64,
    /// The contender's session.
    pub session_id: i64,
    /// When the contender asked for the lock, in milliseconds since 1970.
    pub created_ms: i64,
    /// The description that the contender gave. It is empty after a revocation.
    pub data: Bytes,
    /// Whether the contender was asked to release the lock.
    pub revoked: bool,
}

#[derive(Clone, Debug)]
struct OwnNode {
    path: String,
    token: i64,
}

impl Lock {
    /// Returns the fencing token, which is higher than that of every earlier holder. It is the zxid that created the
    /// lock's node.
    pub fn token(&self) -> i64 {
        self.node.token
    }

    /// Returns an operation that makes a [`multi`](Session::multi) fail if the lock has passed on.
    pub fn check(&self) -> Operation {
        Operation::check(&self.node.path, None)
    }

    /// Returns how long the lock cannot pass on, unless another client deletes its node. Each answered request extends
    /// this time, and the session sends pings on its own.
    pub fn valid_for(&self) -> Duration {
        let is_deleted = *self.loss.borrow() == Some(LockLoss::Deleted);
        match self.session.lease() {
            Some(lease) if !is_deleted => lease.remaining(lease::now()),
            _ => Duration::ZERO,
        }
    }

    /// Resolves when the holder must stop its work. In an outage, that is a quarter of the session timeout before the
    /// lock can pass on. A lost lock stays lost: drop it and acquire a new one.
    ///
    /// Cancel safe.
    pub async fn lost(&self) -> LockLoss {
        let mut loss = self.loss.clone();
        let found = loss.wait_for(Option::is_some).await;
        let found = found.ok().and_then(|loss| *loss);
        found.unwrap_or(LockLoss::SessionEnded)
    }

    /// Releases the lock and waits until its node is deleted or the session has ended.
    ///
    /// # Errors
    /// Fails if the server refuses to delete the node, which then remains until the session ends.
    pub async fn release(self) -> Result<(), Error> {
        drop(self.loss);
        self.task.await.unwrap_or_else(|_| Err(Error::closed()))
    }
}

impl Session {
    /// Waits for the lock at `path`, also through outages that the session survives. Contenders get the lock in the
    /// order in which they asked, and it is not reentrant. `data` describes this contender to others.
    ///
    /// Missing parent nodes are created. Cancelling the call, for example with a timeout, leaves the queue.
    ///
    /// # Errors
    /// Fails if the session ends or the server refuses a request.
    pub async fn lock(&self, path: &str, data: impl Into<Bytes>) -> Result<Lock, Error> {
        let lock = self.acquire(path, data.into(), true).await?;
        lock.ok_or_else(Error::closed)
    }

    /// Like [`lock`](Session::lock), but returns `None` if another contender is ahead.
    ///
    /// # Errors
    /// Also fails if no server is available.
    pub async fn try_lock(
        &self,
        path: &str,
        data: impl Into<Bytes>,
    ) -> Result<Option<Lock>, Error> {
        self.acquire(path, data.into(), false).await
    }

    /// Returns the holder of the lock at `path`, followed by the waiting contenders in order.
    ///
    /// # Errors
    /// Fails if no server is available or the nodes cannot be read.
    pub async fn contenders(&self, path: &str) -> Result<Vec<Contender>, Error> {
        let children = if_exists(self.children(path).await)?.unwrap_or_default();
        let reads =
            stream::iter(queue(children)).map(|name| self.contender(child_path(path, &name)));
        let found: Vec<_> = reads.buffered(PIPELINE_DEPTH).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Asks a holder to release its lock: its [`Lock::lost`] resolves. This replaces the contender's data. To take the
    /// lock from a holder that does not react, [`delete`](Session::delete) its node.
    ///
    /// # Errors
    /// Fails with [`ErrorKind::NoNode`] if the contender is gone.
    pub async fn revoke(&self, holder: &Contender) -> Result<(), Error> {
        self.set(&holder.path, REVOKE, None).await.map(drop)
    }

    pub(super) async fn contender(&self, path: String) -> Result<Option<Contender>, Error> {
        let node = if_exists(self.get(&path).await)?;
        Ok(node.map(|node| Contender {
            path,
            token: node.stat.czxid,
            session_id: node.stat.ephemeral_owner,
            created_ms: node.stat.ctime,
            revoked: node.data.as_deref() == Some(REVOKE),
            data: node.data.filter(|data| data != REVOKE).unwrap_or_default(),
        }))
    }

    async fn acquire(&self, path: &str, data: Bytes, wait: bool) -> Result<Option<Lock>, Error> {
        validate_path(path)?;
        let (report, acquired) = oneshot::channel();
        let (loss_sender, loss) = watch::channel(None);
        let attempt = LockAttempt {
            session: self.clone(),
            directory: path.to_owned(),
            prefix: unique_prefix(self.id()),
            data,
            node: None,
            unanswered_creates: 0,
        };
        let task = tokio::spawn(attempt.run(wait, report, loss_sender));
        match acquired.await.unwrap_or_else(|_| Err(Error::closed()))? {
            Some(node) => Ok(Some(Lock {
                session: self.clone(),
                node,
                loss,
                task,
            })),
            // The caller's next attempt must not find this one's node ahead of it.
            None => task.await.unwrap_or(Ok(())).map(|()| None),
        }
    }
}

/// A name in the form of Curator's protected nodes, `_c_UUID-lock-`. The session id makes it unique in the cluster.
fn unique_prefix(session_id: i64) -> String {
    static ATTEMPTS: AtomicU64 = AtomicU64::new(0);
    let attempt = ATTEMPTS.fetch_add(1, Ordering::Relaxed);
    let mut id = format!("{session_id:016x}{attempt:016x}");
    for position in [20, 16, 12, 8] {
        id.insert(position, '-');
    }
    format!("_c_{id}-lock-")
}

/// The server's counter is signed, and negative numbers follow the positive ones.
fn sequence(name: &str) -> Option<u32> {
    MARKERS.iter().find_map(|marker| {
        let number = name.rsplit_once(marker)?.1;
        let parsed = number.parse().ok().filter(|_| number.len() >= 10);
        parsed.map(i32::cast_unsigned)
    })
}

/// The contenders among a lock's children, in order.
pub(super) fn queue(mut children: Vec<String>) -> Vec<String> {
    children.retain(|name| sequence(name).is_some());
    children.sort_by_cached_key(|name| sequence(name));
    children
}

/// One contender's state, owned by its task.
struct LockAttempt {
    session: Session,
    directory: String,
    prefix: String,
    data: Bytes,
    node: Option<OwnNode>,
    /// Each of these may have made a node with our prefix.
    unanswered_creates: usize,
}

impl LockAttempt {
    async fn run(
        mut self,
        wait: bool,
        report: oneshot::Sender<Result<Option<OwnNode>, Error>>,
        loss: watch::Sender<Option<LockLoss>>,
    ) -> Result<(), Error> {
        let acquired = tokio::select! {
            acquired = self.contend(wait) => acquired,
            () = loss.closed() => Ok(None),
        };
        let held = acquired.clone().ok().flatten();
        report.send(acquired).ok();
        if let Some(node) = held {
            tokio::select! {
                () = self.monitor(&node.path, &loss) => {}
                () = loss.closed() => {}
            }
            // The node outlives a loss, because the holder may still be stopping.
            loss.closed().await;
        }
        loop {
            match self.delete_own_nodes().await {
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY_BACKOFF).await,
                Err(_) if self.session.lease().is_none() => return Ok(()),
                result => return result,
            }
        }
    }

    async fn contend(&mut self, wait: bool) -> Result<Option<OwnNode>, Error> {
        loop {
            match self.advance(wait).await {
                Err(error) if error.kind() == ErrorKind::Unavailable && !wait => return Err(error),
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY_BACKOFF).await,
                result => return result,
            }
        }
    }

    /// Continues from wherever an earlier call failed.
    async fn advance(&mut self, wait: bool) -> Result<Option<OwnNode>, Error> {
        loop {
            if self.node.is_none() && self.unanswered_creates > 0 {
                self.recover().await?;
            }
            if self.node.is_none() {
                self.create().await?;
            }
            let children = if_exists(self.session.children(&self.directory).await)?;
            let queue = queue(children.unwrap_or_default());
            let path_of = |name: &String| child_path(&self.directory, name);
            let is_own = |name| {
                self.node
                    .as_ref()
                    .is_some_and(|own| own.path == path_of(name))
            };
            // A create that was given up for lost can arrive late, and must not block its own successor.
            let mut ours = queue.iter().filter(|name| name.starts_with(&self.prefix));
            if let Some(duplicate) = ours.find(|name| !is_own(name)) {
                if_exists(self.session.delete(&path_of(duplicate), None).await)?;
                continue;
            }
            match queue.iter().position(is_own) {
                // Another client deleted the node.
                None => self.node = None,
                Some(0) => return Ok(self.node.clone()),
                Some(_) if !wait => return Ok(None),
                Some(position) => {
                    let predecessor = path_of(&queue[position - 1]);
                    if let Some((_, watch)) =
                        if_exists(self.session.get_and_watch(&predecessor).await)?
                    {
                        watch.changed().await?;
                    }
                }
            }
        }
    }

    async fn create(&mut self) -> Result<(), Error> {
        let node = NewNode::new(child_path(&self.directory, &self.prefix))
            .data(self.data.clone())
            .mode(CreateMode::EphemeralSequential);
        loop {
            // Counted first, because the task may be cancelled while it waits for the response.
            self.unanswered_creates += 1;
            let created = self.session.create(node.clone()).await;
            if !matches!(&created, Err(error) if error.kind() == ErrorKind::OutcomeUnknown) {
                self.unanswered_creates -= 1;
            }
            match if_exists(created)? {
                Some(created) => {
                    self.node = Some(OwnNode {
                        path: created.path,
                        token: created.stat.czxid,
                    });
                    return Ok(());
                }
                None => self.create_directory().await?,
            }
        }
    }

    /// The directory is a container, so the server deletes it once it is unused. Its ancestors are persistent. Only
    /// missing nodes are requested, because the client may lack the permission to create the others.
    async fn create_directory(&self) -> Result<(), Error> {
        let mut missing = vec![self.directory.as_str()];
        while let Some(path) = missing.last().copied() {
            let mode = match missing.len() {
                1 => CreateMode::Container,
                _ => CreateMode::Persistent,
            };
            match self.session.create(NewNode::new(path).mode(mode)).await {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    missing.push(parent_path(path).ok_or(error)?)
                }
                Err(error) if error.kind() != ErrorKind::NodeExists => return Err(error),
                _ => drop(missing.pop()),
            }
        }
        Ok(())
    }

    /// Adopts the node of a create whose response was lost.
    async fn recover(&mut self) -> Result<(), Error> {
        if let Some(path) = self.own_paths().await?.into_iter().next() {
            let found = self.session.contender(path).await?;
            self.node = found.map(|Contender { path, token, .. }| OwnNode { path, token });
        }
        Ok(())
    }

    async fn own_paths(&self) -> Result<Vec<String>, Error> {
        // A ZooKeeper follower may not have applied the create yet.
        self.session.sync(&self.directory).await?;
        let children = if_exists(self.session.children(&self.directory).await)?;
        let names = queue(children.unwrap_or_default()).into_iter();
        let ours = names.filter(|name| name.starts_with(&self.prefix));
        Ok(ours
            .map(|name| child_path(&self.directory, &name))
            .collect())
    }

    async fn delete_own_nodes(&self) -> Result<(), Error> {
        let paths = match self.unanswered_creates {
            0 => self.node.iter().map(|node| node.path.clone()).collect(),
            _ => self.own_paths().await?,
        };
        for path in paths {
            if_exists(self.session.delete(&path, None).await)?;
        }
        Ok(())
    }

    /// Reports the first loss, and a deletion also after another loss, since it ends the lock's validity.
    async fn monitor(&self, path: &str, loss: &watch::Sender<Option<LockLoss>>) {
        let report = |reason| {
            loss.send_modify(|loss| {
                if loss.is_none() || reason == LockLoss::Deleted {
                    *loss = Some(reason);
                }
            });
        };
        let lease = async {
            while let Some(lease) = self.session.lease() {
                let left = lease.until_lost(lease::now());
                if left.is_zero() {
                    return report(LockLoss::Disconnected);
                }
                tokio::time::sleep(left.min(LEASE_CHECK_INTERVAL)).await;
            }
        };
        let node = async {
            loop {
                match self.session.get_and_watch(path).await {
                    Ok((node, watch)) => {
                        if node.data.as_deref() == Some(REVOKE) {
                            report(LockLoss::Revoked);
                        }
                        watch.changed().await.ok();
                    }
                    Err(error) if error.kind() == ErrorKind::NoNode => {
                        return report(LockLoss::Deleted);
                    }
                    Err(_) if self.session.lease().is_none() => return,
                    // The lock is still held, for example when the server has no memory for the watch.
                    Err(_) => tokio::time::sleep(self.session.timeout() / 10).await,
                }
            }
        };
        let session = async {
            self.session.ended().await;
            report(LockLoss::SessionEnded);
        };
        tokio::join!(lease, node, session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contenders_of_all_libraries_are_ordered_by_sequence_number() {
        let ordered = [
            "ff__lock__0000000002",
            "_c_b-lock-0000000003",
            "00__rlock__0000000010",
            "_c_a-lock-2147483647",
            "_c_a-lock--2147483648",
        ];
        let others = ["leases", "my-lock-1", "x-lock-0000000001.bak"];
        let children = ordered.iter().rev().chain(&others);
        assert_eq!(
            queue(children.map(|name| (*name).to_owned()).collect()),
            ordered
        );
    }

    #[test]
    fn node_names_have_curators_form_and_never_repeat() {
        let prefix = unique_prefix(-2);
        assert!(
            prefix.starts_with("_c_ffffffff-ffff-fffe-0000-"),
            "{prefix}"
        );
        assert_eq!(prefix.len(), "_c_".len() + 36 + "-lock-".len());
        assert_ne!(prefix, unique_prefix(-2));
    }
}
