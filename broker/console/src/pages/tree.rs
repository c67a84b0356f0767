//! The ZooKeeper tree and its locks.

use axum::Router;
use axum::response::Response;
use axum::routing::get;
use futures_util::future::join_all;
use http::StatusCode;
use logd_client_core::coordination::{self, Contender, ErrorKind, NodeAcl, Session, Stat};
use serde::Serialize;

use super::payload::{Excerpt, Format, Layout};
use crate::Viewer;
use crate::format::Command;
use crate::listing::{Column, ListQuery};
use crate::render::{self, Notices, SourceError, values};

/// The parent of the locks that `logctl lock` names.
const LOCKS: &str = "/locks";
const DATA_BYTES_MAX: usize = 64 << 10;
const OWNER_BYTES_MAX: usize = 256;

/// Up to this many children are read, so that they can be sorted by any column. Of more, only one page is.
const SORTABLE_CHILDREN_MAX: usize = 500;

pub(super) fn routes() -> Router {
    Router::new()
        .route("/tree", get(node))
        .route("/locks", get(locks))
}

impl SourceError for coordination::Error {
    fn is_denied(&self) -> bool {
        self.kind() == ErrorKind::NotAuthorized
    }
}

fn if_exists<T>(result: Result<T, coordination::Error>) -> Result<Option<T>, coordination::Error> {
    match result {
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
        result => result.map(Some),
    }
}

fn disabled(viewer: &Viewer) -> Response {
    let detail =
        "This broker does not serve the ZooKeeper protocol. Set zookeeper.listen to enable it.";
    render::message(
        viewer,
        StatusCode::NOT_FOUND,
        "ZooKeeper not enabled",
        detail,
    )
}

#[derive(Debug, Serialize)]
struct StatView {
    size: i32,
    children: i32,
    version: i32,
    /// The server's own nodes have no times.
    created: Option<i64>,
    modified: Option<i64>,
    ephemeral_owner: Option<String>,
}

impl From<Stat> for StatView {
    fn from(stat: Stat) -> StatView {
        let nonzero = |number: i64| (number != 0).then_some(number);
        StatView {
            size: stat.data_length,
            children: stat.num_children,
            version: stat.version,
            created: nonzero(stat.ctime),
            modified: nonzero(stat.mtime),
            ephemeral_owner: nonzero(stat.ephemeral_owner).map(|id| format!("{id:#x}")),
        }
    }
}

#[derive(Debug, Serialize)]
struct ChildRow {
    name: String,
    path: String,
    stat: Option<StatView>,
}

const CHILD_COLUMNS: &[Column<ChildRow>] = &[
    ("name", |row| row.name.as_str().into()),
    ("size", |row| row.stat.as_ref().map(|stat| stat.size).into()),
    ("children", |row| {
        row.stat.as_ref().map(|stat| stat.children).into()
    }),
    ("modified", |row| {
        row.stat.as_ref().and_then(|stat| stat.modified).into()
    }),
];

async fn add_stats(session: &Session, notices: &Notices, rows: &mut [ChildRow]) {
    let reads = rows.iter_mut().map(|row| async move {
        row.stat = session.stat(&row.path).await?.map(Into::into);
        Ok::<_, coordination::Error>(())
    });
    let reads = Vec::from_iter(reads);
    let all = async { join_all(reads).await.into_iter().collect::<Result<(), _>>() };
    notices.load("some children", all).await;
}

/// The name and path of each node from the root's child down to `path`.
fn ancestry(path: &str) -> Vec<(&str, &str)> {
    let mut end = 0;
    let names = path.split('/').filter(|name| !name.is_empty());
    let nodes = names.map(|name| {
        end += 1 + name.len();
        (name, &path[..end])
    });
    nodes.collect()
}

async fn node(viewer: Viewer, query: ListQuery) -> Response {
    if !viewer.features().tree {
        return disabled(&viewer);
    }
    let path = query.get("path").unwrap_or("/");
    if let Err(error) = logd_proto::zookeeper::validate_path(path) {
        return render::message(
            &viewer,
            StatusCode::BAD_REQUEST,
            "Invalid path",
            &error.to_string(),
        );
    }
    let (notices, ancestry) = (Notices::default(), ancestry(path));
    let unknown = |notices: &Notices| {
        let command = Command::new("tree ls").arg(path);
        render::page(
            &viewer,
            "tree.html",
            values! { path, ancestry, notices, command },
        )
    };
    let Some(session) = notices.load("the ZooKeeper nodes", viewer.tree()).await else {
        return unknown(&notices);
    };
    let read = async {
        if_exists(tokio::try_join!(
            session.get(path),
            session.children(path),
            session.acl(path)
        ))
    };
    let (node, names, acl) = match notices.load("this node", read).await {
        Some(Some(found)) => found,
        Some(None) => {
            let detail = format!("Node “{path}” does not exist.");
            return render::message(&viewer, StatusCode::NOT_FOUND, "Node not found", &detail);
        }
        None => return unknown(&notices),
    };
    let rows = names.into_iter().map(|name| ChildRow {
        path: format!("{}/{name}", path.trim_end_matches('/')),
        name,
        stat: None,
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let is_sortable = rows.len() <= SORTABLE_CHILDREN_MAX;
    if is_sortable {
        add_stats(&session, &notices, &mut rows).await;
    }
    let columns = if is_sortable {
        CHILD_COLUMNS
    } else {
        &CHILD_COLUMNS[..1]
    };
    let mut list = query.list(rows, |row| row.name.clone(), columns);
    if !is_sortable {
        add_stats(&session, &notices, &mut list.rows).await;
    }
    let format = Format::parse(query.get("format"));
    let context = values! {
        path, ancestry, notices, list, is_sortable, format,
        data => node.data.map(|data| Excerpt::new(&data, DATA_BYTES_MAX).show(format, Layout::Block)),
        acl => acl.iter().map(NodeAcl::to_string).collect::<Vec<_>>(),
        command => Command::new(if node.stat.num_children > 0 { "tree ls" } else { "tree get" }).arg(path),
        stat => StatView::from(node.stat),
    };
    render::page(&viewer, "tree.html", context)
}

#[derive(Debug, Serialize)]
struct ContenderRow {
    lock: String,
    token: i64,
    owner: String,
    session: String,
    requested: i64,
    /// 0 for the holder.
    position: usize,
    waiting: usize,
}

const LOCK_COLUMNS: &[Column<ContenderRow>] = &[
    ("lock", |row| row.lock.as_str().into()),
    ("owner", |row| row.owner.as_str().into()),
    ("token", |row| row.token.into()),
    ("requested", |row| row.requested.into()),
    ("waiting", |row| row.waiting.into()),
];

fn contender_rows<'a>(
    lock: &'a str,
    all: &'a [Contender],
) -> impl Iterator<Item = ContenderRow> + 'a {
    all.iter()
        .enumerate()
        .map(move |(position, contender)| ContenderRow {
            lock: lock.to_owned(),
            token: contender.token,
            owner: String::from_utf8_lossy(
                &contender.data[..contender.data.len().min(OWNER_BYTES_MAX)],
            )
            .into_owned(),
            session: format!("{:#x}", contender.session_id),
            requested: contender.created_ms,
            position,
            waiting: all.len() - 1,
        })
}

async fn holders(
    session: &Session,
    notices: &Notices,
) -> Result<Vec<ContenderRow>, coordination::Error> {
    let names = if_exists(session.children(LOCKS).await)?.unwrap_or_default();
    let mut rows = Vec::new();
    for names in names.chunks(64) {
        let paths = Vec::from_iter(names.iter().map(|name| format!("{LOCKS}/{name}")));
        let reads = Vec::from_iter(paths.iter().map(|path| session.contenders(path)));
        for (name, contenders) in names.iter().zip(join_all(reads).await) {
            match contenders {
                Err(error) if error.is_denied() => {
                    notices.denied("You do not have permission to see some locks.")
                }
                contenders => rows.extend(contender_rows(name, &contenders?).next()),
            }
        }
    }
    Ok(rows)
}

async fn locks(viewer: Viewer, query: ListQuery) -> Response {
    if !viewer.features().tree {
        return disabled(&viewer);
    }
    let (notices, name) = (Notices::default(), query.get("name"));
    let rows = match (notices.load("the locks", viewer.tree()).await, name) {
        (None, _) => None,
        (Some(session), None) => notices.load("the locks", holders(&session, &notices)).await,
        (Some(session), Some(name)) => {
            let path = format!("{LOCKS}/{name}");
            let contenders = notices.load("this lock", session.contenders(&path)).await;
            contenders.map(|all| contender_rows(name, &all).collect())
        }
    };
    let list = rows.map(|rows| {
        query.list(
            rows,
            |row| format!("{} {}", row.lock, row.owner),
            LOCK_COLUMNS,
        )
    });
    let command = name.map_or(Command::new("lock list"), |name| {
        Command::new("lock show").arg(name)
    });
    render::page(
        &viewer,
        "locks.html",
        values! { name, notices, list, command },
    )
}
