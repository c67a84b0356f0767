//! Lists a subtree with pipelined requests.

use futures_util::{StreamExt, stream};
use logctl_common::failure::Failure;
use logd_client_core::coordination::{Error, ErrorKind, Session, Stat};

use crate::zookeeper::if_exists;

/// How many requests are in flight. With nodes of 1 MiB, this is also the memory in MiB.
pub const PIPELINE_DEPTH: usize = 128;

#[derive(Debug)]
pub struct Entry {
    pub path: String,
    /// `None` if the user may not read the node. Its children are then unknown.
    pub stat: Option<Stat>,
}

pub fn child_path(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// Whether the path belongs to the server's own nodes.
pub fn is_reserved(path: &str) -> bool {
    path == "/zookeeper" || path.starts_with("/zookeeper/")
}

pub fn not_found(path: &str) -> Failure {
    Failure::not_found(format!("node {path} does not exist"))
        .hint("`logctl tree ls PATH` lists a node's children")
}

/// Returns the root, then its children, and so on for `depth` levels below the root. Nodes that are deleted meanwhile
/// are omitted.
pub async fn levels(
    session: &Session,
    root: &str,
    depth: usize,
) -> Result<Vec<Vec<Entry>>, Failure> {
    session.stat(root).await?.ok_or_else(|| not_found(root))?;
    let (mut levels, mut paths) = (Vec::new(), vec![root.to_owned()]);
    while !paths.is_empty() {
        let descend = levels.len() < depth;
        let mut level = Vec::new();
        let visits =
            stream::iter(std::mem::take(&mut paths)).map(|path| visit(session, path, descend));
        let mut visits = visits.buffered(PIPELINE_DEPTH);
        while let Some(visited) = visits.next().await {
            if let Some((entry, children)) = visited? {
                paths.extend(children.iter().map(|name| child_path(&entry.path, name)));
                level.push(entry);
            }
        }
        levels.push(level);
    }
    Ok(levels)
}

async fn visit(
    session: &Session,
    path: String,
    descend: bool,
) -> Result<Option<(Entry, Vec<String>)>, Error> {
    let read = async {
        Ok::<_, Error>(match session.stat(&path).await? {
            Some(stat) if descend && stat.num_children > 0 => {
                if_exists(session.children(&path).await)?.map(|children| (Some(stat), children))
            }
            stat => stat.map(|stat| (Some(stat), Vec::new())),
        })
    };
    let found = match read.await {
        Err(error) if error.kind() == ErrorKind::NotAuthorized => Some((None, Vec::new())),
        found => found?,
    };
    Ok(found.map(|(stat, children)| (Entry { path, stat }, children)))
}
