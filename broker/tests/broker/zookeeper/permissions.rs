//! `tree:` ACLs, node ACLs that name logins, and four-letter commands on a secured cluster.

use super::client::{Client, command, create, get, set};
use super::secured::{SecuredEnsemble, rule, subtree};
use super::settings;
use crate::common::access::{ALLOW, DENY};
use crate::common::pki::ADMIN;
use crate::common::requests::{SET, alter_or_try};
use crate::common::{Broker, free_addresses, free_port, metric, until_seen};
use logd::access::{Kind, Operation};
use logd_proto::zookeeper::{
    Acl, AddWatchMode, CreateMode, ErrorCode, Id, Permissions, Reply, Request,
};

const DENIED: Result<Reply, ErrorCode> = Err(ErrorCode::NO_AUTH);

fn persistent(path: &str) -> Request {
    create(path, b"", CreateMode::PERSISTENT)
}

fn exists(path: &str) -> Request {
    Request::Exists {
        path: path.into(),
        watch: false,
    }
}

fn delete(path: &str) -> Request {
    Request::Delete {
        path: path.into(),
        version: -1,
    }
}

fn set_acl(path: &str, id: Id) -> Request {
    let acl = vec![Acl {
        permissions: Permissions::ALL,
        id,
    }];
    Request::SetAcl {
        path: path.into(),
        acl,
        version: -1,
    }
}

async fn create_all(client: &mut Client, paths: &[&str]) {
    for path in paths {
        client.create(path, b"", CreateMode::PERSISTENT).await;
    }
}

#[tokio::test]
async fn a_grant_opens_one_subtree_and_changes_apply_to_open_sessions() {
    let ensemble =
        SecuredEnsemble::start(&["ann"], &[("LOGD_AUTH__ALLOW_IF_NO_ACL", "true")]).await;
    let (leader, relay) = ensemble.leader_and_relay().await;
    let mut admin = ensemble.by_certificate(leader, ADMIN).await;
    create_all(&mut admin, &["/apps", "/apps/a", "/apps/ab", "/other"]).await;
    let mut ann = ensemble.by_password(relay, "ann").await;
    let mut bob = ensemble.by_certificate(leader, "bob").await;
    for client in [&mut ann, &mut bob] {
        assert_eq!(client.call(&get("/apps/a", false)).await, DENIED);
        assert_eq!(client.call(&exists("/apps")).await, DENIED);
    }
    let denial = [
        ("message", "not allowed"),
        ("principal", "User:ann"),
        ("name", "tree:/apps/a"),
        ("api", "ZooKeeper"),
    ];
    ensemble.until_audited(leader, &denial);
    let series = "logd_access_denied_total{api=\"ZooKeeper\",outcome=\"refused\"}";
    assert_eq!(metric(ensemble.members[leader].admin, series), 4.0);

    ensemble
        .add_acls(subtree("ann", Operation::All, "/apps/a"))
        .await;
    ensemble
        .add_acls(subtree("CN=bob", Operation::Read, "/apps/a"))
        .await;
    let writes = [
        persistent("/apps/a/x"),
        set("/apps/a/x", b"1"),
        set_acl("/apps/a/x", Id::anyone()),
        delete("/apps/a/x"),
    ];
    for request in writes {
        assert_eq!(bob.call(&request).await, DENIED, "{request:?}");
        ann.call(&request).await.expect("allowed");
    }
    bob.data("/apps/a").await.expect("readable");
    for ancestor in ["/", "/apps"] {
        ann.call(&exists(ancestor)).await.expect("visible");
    }
    for request in [
        exists("/other"),
        exists("/missing"),
        get("/apps", false),
        get("/apps/ab", false),
        get("/apps/missing", false),
        set("/apps/ab", b""),
        delete("/apps/ab"),
        persistent("/apps/ac"),
        // Its name would be a sibling of the subtree.
        create("/apps/a", b"", CreateMode::PERSISTENT_SEQUENTIAL),
        Request::GetAcl {
            path: "/other".into(),
        },
        Request::GetAllChildrenNumber {
            path: "/apps".into(),
        },
        Request::GetChildren {
            path: "/apps".into(),
            watch: false,
            with_stat: false,
        },
    ] {
        assert_eq!(ann.call(&request).await, DENIED, "{request:?}");
    }
    let both = Request::Multi(vec![persistent("/apps/a/y"), set("/other", b"1")]);
    let results = vec![Err(ErrorCode::OK), Err(ErrorCode::NO_AUTH)];
    assert_eq!(ann.call(&both).await, Ok(Reply::Multi(results)));
    let read = Request::MultiRead(vec![get("/other", false)]);
    assert_eq!(
        ann.call(&read).await,
        Ok(Reply::Multi(vec![Err(ErrorCode::NO_AUTH)]))
    );

    let watch = Request::AddWatch {
        path: "/apps/a".into(),
        mode: AddWatchMode::PERSISTENT_RECURSIVE,
    };
    ann.call(&watch).await.expect("a watch");
    ensemble
        .add_acls(vec![rule(
            DENY,
            "ann",
            Operation::All,
            "tree:/apps/a/secret",
        )])
        .await;
    create_all(&mut admin, &["/apps/a/secret", "/apps/a/public"]).await;
    assert_eq!(ann.event().await.path, "/apps/a/public");
    assert_eq!(ann.call(&get("/apps/a/secret", false)).await, DENIED);

    ensemble
        .add_acls(vec![rule(DENY, "CN=bob", Operation::Read, "*")])
        .await;
    assert_eq!(bob.call(&get("/apps/a", false)).await, DENIED);
}

#[tokio::test]
async fn node_acls_apply_beside_the_grant_and_commands_need_describe() {
    let ensemble = SecuredEnsemble::start(&["ann"], &[]).await;
    ensemble
        .add_acls(vec![rule(ALLOW, "*", Operation::All, "tree:/*")])
        .await;
    let (_, relay) = ensemble.leader_and_relay().await;
    let mut ann = ensemble.by_password(relay, "ann").await;
    let mut bob = ensemble.by_certificate(relay, "bob").await;
    let mut admin = ensemble.by_certificate(relay, ADMIN).await;
    create_all(&mut ann, &["/ann", "/bob"]).await;
    ann.call(&set_acl("/ann", Id::new("auth", "")))
        .await
        .expect("an ACL");
    ann.call(&set_acl("/bob", Id::new("x509", "CN=bob")))
        .await
        .expect("an ACL");
    for (client, readable) in [
        (&mut ann, [true, false]),
        (&mut bob, [false, true]),
        (&mut admin, [true, true]),
    ] {
        assert_eq!(
            [
                client.data("/ann").await.is_ok(),
                client.data("/bob").await.is_ok()
            ],
            readable
        );
    }
    let Ok(Reply::Acl { acl, .. }) = admin
        .call(&Request::GetAcl {
            path: "/ann".into(),
        })
        .await
    else {
        panic!("a super user reads any ACL");
    };
    let stored: Vec<_> = acl.into_iter().map(|acl| acl.id).collect();
    assert_eq!(
        stored,
        [Id::new("sasl", "ann")],
        "no hash of the password is stored"
    );

    let mut describe = rule(ALLOW, "CN=ops", Operation::Describe, "kafka-cluster");
    describe.resource_type = Kind::Cluster.code();
    ensemble.add_acls(vec![describe]).await;
    for (certificate, allowed) in [(None, false), (Some("bob"), false), (Some("ops"), true)] {
        assert_eq!(ensemble.command(relay, certificate, "ruok").await, "imok");
        for (word, content) in [
            ("mntr", "zk_version"),
            ("cons", "sid="),
            ("conf", "clientPort"),
        ] {
            let response = ensemble.command(relay, certificate, word).await;
            assert_eq!(
                response.contains(content),
                allowed,
                "{certificate:?} {word}: {response}"
            );
        }
    }
}

#[tokio::test]
async fn a_leader_without_logins_enforces_the_acls_of_the_clients_broker() {
    let (places, port) = ([(); 3].map(|()| free_addresses()), free_port());
    let seeds = places.map(|place| place[2].to_string()).join(",");
    // Only the ZooKeeper port gets the mechanisms, so `auth.acls = "auto"` means off on the other brokers.
    let directory = tempfile::tempdir().expect("a directory");
    let members = [0, 1, 2].map(|index: usize| {
        let file = directory.path().join(index.to_string());
        let text = format!(
            "auth.required = false\nauth.super_users = 'User:root'\nbalance.leader_return_delay_ms = 3600000\n\
             kafka.listeners = [{{ name = 'open', addr = '{}', mechanisms = [] }}]",
            places[index][0]
        );
        std::fs::write(&file, text).expect("written");
        let mut settings = match index {
            0 => settings(port, &[]),
            _ => Vec::new(),
        };
        settings.push(("--config", file.display().to_string()));
        Broker::spawn_with(places[index], &seeds, &settings)
    });
    members.iter().for_each(Broker::wait);
    Client::connect(port).await;
    let tree = async || members[1].describe("__tree").await;
    until_seen("the tree's replicas", tree, |tree| {
        tree.len() == 1 && tree[0].is_whole()
    })
    .await;
    if command(port, "srvr").await.contains("Mode: leader") {
        let tree = members[1].describe("__tree").await.remove(0);
        let other = tree.replicas.iter().find(|id| **id != tree.leader);
        members[1]
            .transfer_leader("__tree", *other.expect("a follower"))
            .await;
    }
    let summary = async || command(port, "srvr").await;
    until_seen("a remote leader", summary, |text| {
        text.contains("Mode: follower")
    })
    .await;
    let mut client = Client::connect(port).await;
    create_all(&mut client, &["/before"]).await;

    let logins = [("sasl.enabled.mechanisms", SET, Some("SCRAM-SHA-512"))];
    let mut socket = members[0].connect().await;
    assert_eq!(
        alter_or_try(&mut socket, (4, ""), &logins, false).await.0,
        0
    );
    client.replies_until_closed().await;
    let mut client = client.resume(port).await;
    assert_eq!(client.call(&persistent("/after")).await, DENIED);
    assert_eq!(client.call(&get("/before", false)).await, DENIED);
    assert!(command(port, "srvr").await.contains("Mode: follower"));
}
