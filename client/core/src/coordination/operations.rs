//! A session's reads, writes and watches.

use bytes::Bytes;
use logd_proto::zookeeper::{AddWatchMode, ErrorCode, Reply, Request};

use super::error::{Error, ErrorKind, if_exists};
use super::node::{
    ANY_VERSION, Created, NewNode, Node, NodeAcl, Operation, OperationResult, Stat, validate_path,
};
use super::session::Session;
use super::watch::{TreeWatch, Watch, WatchKind};

/// Paths are absolute. A write with a `version` fails with [`ErrorKind::BadVersion`] unless the node has that version.
/// Every call can also fail because no server is available, the session has ended, or access is denied.
impl Session {
    /// Creates a node.
    ///
    /// # Errors
    /// [`ErrorKind::NodeExists`], or [`ErrorKind::NoNode`] if the parent is missing.
    pub async fn create(&self, node: NewNode) -> Result<Created, Error> {
        match self.apply(Operation::create(node)).await? {
            Reply::Created { path, stat } => Ok(Created {
                path,
                stat: Stat::from_wire(stat),
            }),
            _ => Err(unexpected()),
        }
    }

    /// Replaces a node's data.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`] or [`ErrorKind::BadVersion`].
    pub async fn set(
        &self,
        path: &str,
        data: impl Into<Bytes>,
        version: Option<i32>,
    ) -> Result<Stat, Error> {
        stat_of(self.apply(Operation::set(path, data, version)).await?)
    }

    /// Makes a node's data null.
    ///
    /// # Errors
    /// As [`set`](Session::set).
    pub async fn set_null(&self, path: &str, version: Option<i32>) -> Result<Stat, Error> {
        stat_of(self.apply(Operation::set_data(path, None, version)).await?)
    }

    /// Deletes a node.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`], [`ErrorKind::BadVersion`] or [`ErrorKind::NotEmpty`].
    pub async fn delete(&self, path: &str, version: Option<i32>) -> Result<(), Error> {
        self.apply(Operation::delete(path, version)).await.map(drop)
    }

    /// Applies all operations in order, or none of them.
    ///
    /// # Errors
    /// The error of the first operation that fails; [`Error::failed_operation`] is its index.
    pub async fn multi(&self, operations: Vec<Operation>) -> Result<Vec<OperationResult>, Error> {
        for (index, operation) in operations.iter().enumerate() {
            operation
                .validate()
                .map_err(|error| error.in_operation(index))?;
        }
        let parts = operations
            .into_iter()
            .map(|operation| (operation.path, operation.request));
        let (paths, requests): (Vec<_>, Vec<_>) = parts.unzip();
        let Reply::Multi(results) = self.write("multi", &Request::Multi(requests)).await? else {
            return Err(unexpected());
        };
        let mut replies = Vec::new();
        for (index, (result, path)) in results.into_iter().zip(&paths).enumerate() {
            match result {
                Ok((_, Reply::Path(path))) => {
                    replies.push(OperationResult::Created { path, stat: None })
                }
                Ok((_, Reply::Created { path, stat })) => {
                    let stat = Some(Stat::from_wire(stat));
                    replies.push(OperationResult::Created { path, stat });
                }
                Ok((_, Reply::Stat(stat))) => {
                    replies.push(OperationResult::Set(Stat::from_wire(stat)))
                }
                Ok(_) => replies.push(OperationResult::Done),
                // Rolled back because a later operation failed.
                Err(ErrorCode::OK) => {}
                Err(code) => return Err(Error::from_code(code, path).in_operation(index)),
            }
        }
        match replies.len() == paths.len() {
            true => Ok(replies),
            false => Err(Error::malformed(ErrorKind::OutcomeUnknown, "multi")),
        }
    }

    /// Returns a node's data and metadata.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`].
    pub async fn get(&self, path: &str) -> Result<Node, Error> {
        node_of(self.read(path, &get_data(path, false)).await?)
    }

    /// Like [`get`](Session::get), and watches until the data is set or the node is deleted.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`].
    pub async fn get_and_watch(&self, path: &str) -> Result<(Node, Watch), Error> {
        let (reply, watch) = self
            .watch_once(path, get_data(path, true), WatchKind::Data)
            .await?;
        Ok((node_of(reply?)?, watch))
    }

    /// Returns a node's metadata, or `None` if it does not exist.
    ///
    /// # Errors
    /// Only those that every call has.
    pub async fn stat(&self, path: &str) -> Result<Option<Stat>, Error> {
        if_exists(
            self.read(path, &exists(path, false))
                .await
                .and_then(stat_of),
        )
    }

    /// Like [`stat`](Session::stat), and watches until the node is created, set or deleted.
    ///
    /// # Errors
    /// Only those that every call has.
    pub async fn stat_and_watch(&self, path: &str) -> Result<(Option<Stat>, Watch), Error> {
        let (reply, watch) = self
            .watch_once(path, exists(path, true), WatchKind::Data)
            .await?;
        Ok((if_exists(reply.and_then(stat_of))?, watch))
    }

    /// Returns the names of a node's children, in no particular order.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`].
    pub async fn children(&self, path: &str) -> Result<Vec<String>, Error> {
        names_of(self.read(path, &get_children(path, false)).await?)
    }

    /// Like [`children`](Session::children), and watches until a child is created or deleted, or the node itself.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`].
    pub async fn children_and_watch(&self, path: &str) -> Result<(Vec<String>, Watch), Error> {
        let (reply, watch) = self
            .watch_once(path, get_children(path, true), WatchKind::Children)
            .await?;
        Ok((names_of(reply?)?, watch))
    }

    /// Watches a node, which need not exist, and all its descendants (a persistent recursive watch).
    ///
    /// # Errors
    /// Only those that every call has.
    pub async fn watch_tree(&self, path: &str) -> Result<TreeWatch, Error> {
        let request = Request::AddWatch {
            path: path.to_owned(),
            mode: AddWatchMode::PERSISTENT_RECURSIVE,
        };
        let new_watch = || {
            let (watch, sink) = TreeWatch::new(self.watch_guard(path));
            (watch, Some((WatchKind::Recursive, sink)))
        };
        let (reply, watch) = self.read_and_watch(path, &request, new_watch).await?;
        reply.map(|_| watch)
    }

    /// Returns a node's access control list.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`].
    pub async fn acl(&self, path: &str) -> Result<Vec<NodeAcl>, Error> {
        let request = Request::GetAcl {
            path: path.to_owned(),
        };
        match self.read(path, &request).await? {
            Reply::Acl { acl, .. } => Ok(acl.into_iter().map(NodeAcl::from_wire).collect()),
            _ => Err(unexpected()),
        }
    }

    /// Replaces a node's access control list. The version is the node's `aversion`.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`], [`ErrorKind::BadVersion`] or [`ErrorKind::InvalidAcl`].
    pub async fn set_acl(
        &self,
        path: &str,
        acl: Vec<NodeAcl>,
        version: Option<i32>,
    ) -> Result<Stat, Error> {
        validate_path(path)?;
        let request = Request::SetAcl {
            path: path.to_owned(),
            acl: acl.into_iter().map(NodeAcl::into_wire).collect(),
            version: version.unwrap_or(ANY_VERSION),
        };
        stat_of(self.write(path, &request).await?)
    }

    /// Waits until the server has caught up with its leader. Only Apache ZooKeeper needs this before a read; logd's
    /// reads are always current.
    ///
    /// # Errors
    /// Only those that every call has.
    pub async fn sync(&self, path: &str) -> Result<(), Error> {
        let request = Request::Sync {
            path: path.to_owned(),
        };
        self.read(path, &request).await.map(drop)
    }

    async fn apply(&self, operation: Operation) -> Result<Reply, Error> {
        operation.validate()?;
        self.write(&operation.path, &operation.request).await
    }

    async fn watch_once(
        &self,
        path: &str,
        request: Request,
        kind: WatchKind,
    ) -> Result<(Result<Reply, Error>, Watch), Error> {
        let new_watch = || {
            let (watch, sink) = Watch::new(self.watch_guard(path));
            (watch, Some((kind, sink)))
        };
        self.read_and_watch(path, &request, new_watch).await
    }
}

fn get_data(path: &str, watch: bool) -> Request {
    let path = path.to_owned();
    Request::GetData { path, watch }
}

fn exists(path: &str, watch: bool) -> Request {
    let path = path.to_owned();
    Request::Exists { path, watch }
}

fn get_children(path: &str, watch: bool) -> Request {
    Request::GetChildren {
        path: path.to_owned(),
        watch,
        with_stat: false,
    }
}

/// The codec chooses a reply's form by the request's opcode, so this would be a bug in the client.
fn unexpected() -> Error {
    Error::new(ErrorKind::Other, "the response does not match the request")
}

fn stat_of(reply: Reply) -> Result<Stat, Error> {
    match reply {
        Reply::Stat(stat) => Ok(Stat::from_wire(stat)),
        _ => Err(unexpected()),
    }
}

fn node_of(reply: Reply) -> Result<Node, Error> {
    match reply {
        Reply::Data { data, stat } => Ok(Node {
            data,
            stat: Stat::from_wire(stat),
        }),
        _ => Err(unexpected()),
    }
}

fn names_of(reply: Reply) -> Result<Vec<String>, Error> {
    match reply {
        Reply::Names(names) => Ok(names),
        _ => Err(unexpected()),
    }
}
