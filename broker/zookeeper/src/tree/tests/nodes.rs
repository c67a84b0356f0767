//! Operations on nodes. The system tests compare many more cases with a real ZooKeeper.

use super::harness::*;
use crate::tree::{Identity, Login, PathAuthorizer, PathOperation};
use logd_proto::zookeeper::*;
use std::sync::Arc;

fn sequential(path: &str) -> Request {
    Request::Create(node(path, CreateMode::PERSISTENT_SEQUENTIAL))
}

#[test]
fn a_sequence_counts_creates_and_cversion_counts_deletes_too() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    for request in [create("/q"), create("/q/a"), delete("/q/a")] {
        tree.call(client, request).unwrap();
    }
    let failed = tree.call(
        client,
        Request::Multi(vec![sequential("/q/"), delete("/none"), create("/b")]),
    );
    let errors = [
        ErrorCode::OK,
        ErrorCode::NO_NODE,
        ErrorCode::RUNTIME_INCONSISTENCY,
    ];
    assert_eq!(failed, Ok(Reply::Multi(errors.map(Err).into())));

    tree.fail_over(0);
    let client = &mut tree.resume(client);
    assert_eq!(
        tree.call(client, sequential("/q/")),
        Ok(Reply::Path("/q/0000000001".into()))
    );
    let Ok(Reply::Stat(stat)) = tree.call(client, exists("/q", false)) else {
        panic!()
    };
    assert_eq!(
        (stat.cversion, stat.num_children, stat.pzxid),
        (3, 1, (2 << 32) + 1)
    );
}

#[test]
fn children_and_descendants_exclude_nodes_with_a_common_prefix() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    for path in [
        "/a", "/a!", "/ab", "/a/x", "/a/x/y", "/a/z", "/a!/x", "/ab/x",
    ] {
        tree.call(client, create(path)).unwrap();
    }
    assert_eq!(
        tree.call(client, children("/a", false)),
        Ok(Reply::Names(vec!["x".into(), "z".into()]))
    );
    for (path, count) in [("/a", 3), ("/a/x/y", 0), ("/", 11)] {
        assert_eq!(
            tree.call(client, Request::GetAllChildrenNumber { path: path.into() }),
            Ok(Reply::Number(count))
        );
    }
    for alias in ["", "\0a", "/a\0x", "/a/", "//a", "a"] {
        assert_eq!(
            tree.call(client, get(alias, false)),
            Err(ErrorCode::NO_NODE),
            "{alias:?}"
        );
    }
}

#[test]
fn containers_and_ttl_nodes_go_once_they_are_empty() {
    let mut tree = Harness::new();
    tree.limits.lock().container_check_interval_ms = 100;
    let client = &mut tree.connect();
    let container = |path: &str| Request::Create(node(path, CreateMode::CONTAINER));
    let variant = CreateVariant::Ttl { ttl_ms: 150 };
    let ttl = |path: &str| {
        Request::Create(Create {
            variant,
            ..node(path, CreateMode::PERSISTENT_WITH_TTL)
        })
    };
    for request in [
        container("/unused"),
        container("/full"),
        create("/full/a"),
        container("/used"),
        create("/used/a"),
        delete("/used/a"),
        ttl("/set"),
    ] {
        tree.call(client, request).unwrap();
    }
    // More than one turn checks.
    (0..2_500).for_each(|n| drop(tree.call(client, ttl(&format!("/idle{n}"))).unwrap()));
    let present = |tree: &Harness| {
        ["/unused", "/full", "/used", "/set", "/idle0", "/idle999"].map(|path| tree.has(path))
    };
    let check = |tree: &mut Harness| [100, 1, 1].into_iter().for_each(|ms| tree.pass(ms));
    check(&mut tree);
    assert_eq!(present(&tree), [true, true, false, true, true, true]);
    tree.call(client, set("/set", "later")).unwrap();
    check(&mut tree);
    assert_eq!(present(&tree), [true, true, false, true, false, false]);
}

#[test]
fn at_the_memory_limit_only_growth_is_refused() {
    let mut tree = Harness::new();
    let client = &mut tree.connect();
    for request in [create("/a"), create("/b"), set("/a", vec![0; 500])] {
        tree.call(client, request).unwrap();
    }
    tree.limits.lock().max_tree_bytes = 1;
    assert_eq!(
        tree.call(client, create("/c")),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    assert_eq!(
        tree.call(client, set("/a", vec![0; 501])),
        Err(ErrorCode::QUOTA_EXCEEDED)
    );
    tree.call(client, set("/a", vec![0; 499])).unwrap();
    tree.call(client, delete("/b")).unwrap();
    assert!(!tree.connect().is_closed);
    assert_eq!(tree.shard.published.lock().refused_writes_total, 2);
}

#[test]
fn a_node_acl_needs_its_password_again_after_a_reconnect() {
    let mut tree = Harness::new();
    let owner = &mut tree.connect();
    let add_auth = || Request::Auth {
        scheme: "digest".into(),
        credentials: "app:key".into(),
    };
    let acl = vec![Acl {
        permissions: Permissions::ALL,
        id: Id::new("auth", ""),
    }];
    tree.call(owner, add_auth()).unwrap();
    tree.call(
        owner,
        Request::Create(Create {
            acl,
            ..node("/a", CreateMode::PERSISTENT)
        }),
    )
    .unwrap();

    let owner = &mut tree.resume(owner);
    for request in [
        get("/a", false),
        exists("/a", false),
        children("/a", false),
        set("/a", ""),
        create("/a/b"),
    ] {
        assert_eq!(tree.call(owner, request), Err(ErrorCode::NO_AUTH));
    }
    tree.call(owner, add_auth()).unwrap();
    tree.call(owner, create("/a/b")).unwrap();
}

/// Allows everything at and below `/team/app`.
#[derive(Debug)]
struct OneGrant;

impl PathAuthorizer for OneGrant {
    fn allows(&self, operation: PathOperation, path: &str) -> bool {
        self.permits(operation, path)
    }

    fn permits(&self, _: PathOperation, path: &str) -> bool {
        path == "/team/app" || path.starts_with("/team/app/")
    }

    fn can_see(&self, path: &str) -> bool {
        matches!(path, "/" | "/team")
    }

    fn is_super_user(&self) -> bool {
        false
    }
}

#[test]
fn a_grant_shows_its_ancestors_and_nothing_beside_them() {
    let mut tree = Harness::new();
    let admin = &mut tree.connect();
    let identity = Identity {
        authorizer: Arc::new(OneGrant),
        ..user("app")
    };
    let app = &mut tree.connect_as(None, Login::Done(identity));
    for path in ["/team", "/team/other"] {
        tree.call(admin, create(path)).unwrap();
    }
    assert_eq!(tree.call(app, create("/team")), Err(ErrorCode::NODE_EXISTS));
    tree.call(app, exists("/team", false)).unwrap();
    tree.call(app, create("/team/app")).unwrap();
    for denied in [
        get("/team", false),
        children("/team", false),
        exists("/team/other", true),
        exists("/team/none", true),
        create("/team/other"),
        sequential("/team/app"),
        delete("/team/other"),
    ] {
        assert_eq!(
            tree.call(app, denied.clone()),
            Err(ErrorCode::NO_AUTH),
            "{denied:?}"
        );
    }

    tree.call(app, watch_recursively("/")).unwrap();
    let lists = WatchLists {
        data: vec!["/team/other".into(), "/team/none".into()],
        ..WatchLists::default()
    };
    tree.call(app, Request::SetWatches(lists)).unwrap();
    for path in ["/team/other", "/team", "/team/app"] {
        tree.call(admin, set(path, "x")).unwrap();
    }
    assert_eq!(
        tree.receive(app),
        [event(EventType::NODE_DATA_CHANGED, "/team/app")]
    );
}
