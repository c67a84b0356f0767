//! ACLs and users as Kafka's tools see and change them.

use crate::common::Broker;
use crate::common::access::*;
use crate::common::requests::*;
use logd::access::{Kind, Operation};
use logd_proto::messages::*;
use logd_proto::scram::{Mechanism, SaltedPassword};
use logd_proto::{ErrorCode, StrBytes, message};
use std::num::NonZeroU32;
use tokio::net::TcpStream;

const MATCH: i8 = 2;
const PEER: u8 = 9;

fn created(pattern: i8, name: &str) -> create_acls_request::AclCreation {
    let mut acl = allow(PEER, Operation::Read, Kind::Topic, name);
    acl.resource_pattern_type = pattern;
    acl
}

/// Names and patterns of a client's ACLs that a filter finds.
async fn found(socket: &mut TcpStream, pattern: i8, name: Option<&str>) -> Vec<(String, i8)> {
    let filter = all_of(PEER);
    let request = message!(DescribeAclsRequest {
        resource_type_filter: Kind::Topic.code(),
        resource_name_filter: name.map(StrBytes::from),
        pattern_type_filter: pattern,
        principal_filter: None,
        host_filter: filter.host_filter,
        operation: ANY,
        permission_type: ANY
    });
    let answer = ask(socket, &request, ACLS_VERSION).await;
    assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
    let resources = answer.resources.iter();
    resources
        .map(|r| (r.resource_name.to_string(), r.pattern_type))
        .collect()
}

#[tokio::test]
async fn acls_are_created_found_and_deleted_as_by_kafka() {
    let (_broker, mut admin) = closed_broker().await;
    let all = [
        (LITERAL, "*"),
        (LITERAL, "orders"),
        (PREFIXED, "ord"),
        (PREFIXED, "orders"),
    ];
    let creations = all.map(|(pattern, name)| created(pattern, name));
    create_acls(&mut admin, creations.to_vec()).await;
    create_acls(&mut admin, creations.to_vec()).await;

    let named = |names: &[(&str, i8)]| {
        let names = names
            .iter()
            .map(|(name, pattern)| ((*name).to_owned(), *pattern));
        names.collect::<Vec<_>>()
    };
    let (star, both) = (("*", LITERAL), [("orders", LITERAL), ("orders", PREFIXED)]);
    let whole = [star, ("ord", PREFIXED), both[0], both[1]];
    assert_eq!(found(&mut admin, ANY, None).await, named(&whole));
    assert_eq!(found(&mut admin, ANY, Some("orders")).await, named(&both));
    assert_eq!(
        found(&mut admin, LITERAL, Some("orders")).await,
        named(&both[..1])
    );
    assert_eq!(
        found(&mut admin, PREFIXED, None).await,
        named(&[whole[1], both[1]])
    );
    assert_eq!(
        found(&mut admin, MATCH, Some("orders-eu")).await,
        named(&[star, whole[1], both[1]])
    );

    let mut filter = all_of(PEER);
    (filter.pattern_type_filter, filter.resource_name_filter) = (MATCH, Some("ordinary".into()));
    let request = message!(DeleteAclsRequest {
        filters: vec![filter]
    });
    let deleted = ask(&mut admin, &request, ACLS_VERSION)
        .await
        .filter_results
        .remove(0);
    let names = deleted
        .matching_acls
        .iter()
        .map(|acl| acl.resource_name.as_str());
    assert_eq!(
        (deleted.error_code, names.collect::<Vec<_>>()),
        (0, vec!["*", "ord"])
    );
    assert_eq!(found(&mut admin, ANY, None).await, named(&both));
}

#[tokio::test]
async fn an_acl_that_could_never_apply_is_refused_with_the_reason_and_others_are_created() {
    let (_broker, mut admin) = closed_broker().await;
    let good = created(LITERAL, "good");
    let wrong = |change: fn(&mut create_acls_request::AclCreation)| {
        let mut acl = good.clone();
        change(&mut acl);
        acl
    };
    let all = [
        (wrong(|acl| acl.principal = "ann".into()), "User:NAME"),
        (wrong(|acl| acl.host = "example.org".into()), "10.0.0.7"),
        (wrong(|acl| acl.resource_type = 4), "kafka-cluster"),
        (wrong(|acl| acl.operation = 99), "operation"),
        (wrong(|acl| acl.resource_pattern_type = MATCH), "pattern"),
        (good.clone(), ""),
    ];
    let creations = all.iter().map(|(acl, _)| acl.clone()).collect();
    let answer = ask(
        &mut admin,
        &message!(CreateAclsRequest { creations }),
        ACLS_VERSION,
    )
    .await;
    for (result, (_, reason)) in answer.results.iter().zip(&all) {
        let why = result.error_message.as_deref().unwrap_or_default();
        let code = if reason.is_empty() {
            0
        } else {
            ErrorCode::InvalidRequest.code()
        };
        assert!(
            result.error_code == code && why.contains(reason),
            "{result:?}"
        );
    }
    assert_eq!(
        found(&mut admin, ANY, None).await,
        [("good".to_owned(), LITERAL)]
    );
    let unknown = ask(&mut admin, &DescribeAclsRequest::default(), ACLS_VERSION).await;
    assert_eq!(unknown.error_code, ErrorCode::InvalidRequest.code());
}

#[tokio::test]
async fn settings_that_decide_who_may_do_what_are_for_super_users() {
    let (mut broker, mut admin) = closed_broker().await;
    let brokers = (4, "");
    for (name, value) in [
        ("logd.auth.acls", "off"),
        ("auth.acls", "off"),
        ("allow.everyone.if.no.acl.found", "true"),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-256"),
    ] {
        let change = [(name, SET, Some(value))];
        let (code, why) = alter_or_try(&mut admin, brokers, &change, false).await;
        assert_eq!(code, ErrorCode::ClusterAuthorizationFailed.code(), "{name}");
        assert!(why.contains("super users"), "{why}");
    }
    let harmless = [("num.partitions", SET, Some("3"))];
    assert_eq!(
        alter_or_try(&mut admin, brokers, &harmless, false).await.0,
        0
    );

    broker.set("LOGD_AUTH__SUPER_USERS", "User:ANONYMOUS");
    broker.kill_and_restart();
    let mut socket = connect_as(&broker, PEER).await;
    let off = [("logd.auth.acls", SET, Some("off"))];
    assert_eq!(
        alter_or_try(&mut socket, brokers, &off, false).await,
        (0, String::new())
    );
}

pub fn upsertion(
    user: &str,
    mechanism: Mechanism,
) -> alter_user_scram_credentials_request::ScramCredentialUpsertion {
    let rounds = NonZeroU32::new(4_096).expect("not 0");
    let salted = SaltedPassword::of(mechanism, b"secret", b"salt", rounds);
    message!(
        alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism.code(),
            iterations: 4_096,
            salt: bytes::Bytes::from_static(b"salt"),
            salted_password: bytes::Bytes::copy_from_slice(salted.as_bytes())
        }
    )
}

/// Codes by user.
async fn altered(
    socket: &mut TcpStream,
    deletions: &[(&str, i8)],
    upsertions: Vec<alter_user_scram_credentials_request::ScramCredentialUpsertion>,
) -> Vec<(String, i16)> {
    let deletions = deletions.iter().map(|(name, mechanism)| {
        message!(
            alter_user_scram_credentials_request::ScramCredentialDeletion {
                name: (*name).into(),
                mechanism: *mechanism
            }
        )
    });
    let deletions = deletions.collect();
    let request = message!(AlterUserScramCredentialsRequest {
        deletions,
        upsertions
    });
    let results = ask(socket, &request, 0).await.results.into_iter();
    results
        .map(|r| (r.user.to_string(), r.error_code))
        .collect()
}

/// Users with their mechanisms and rounds, or the code.
async fn users(socket: &mut TcpStream, names: &[&str]) -> Vec<(String, i16, Vec<(i8, i32)>)> {
    let names = names.iter().map(|name| {
        message!(describe_user_scram_credentials_request::UserName {
            name: (*name).into()
        })
    });
    let users = Some(names.collect::<Vec<_>>()).filter(|names| !names.is_empty());
    let request = message!(DescribeUserScramCredentialsRequest { users });
    let results = ask(socket, &request, 0).await.results.into_iter();
    let keys =
        |r: &describe_user_scram_credentials_response::DescribeUserScramCredentialsResult| {
            let infos = r.credential_infos.iter();
            infos
                .map(|info| (info.mechanism, info.iterations))
                .collect()
        };
    results
        .map(|r| (r.user.to_string(), r.error_code, keys(&r)))
        .collect()
}

#[tokio::test]
async fn users_come_and_go_with_kafkas_answers() {
    let broker = Broker::start();
    let mut socket = broker.connect().await;
    let (small, large) = (Mechanism::Sha256, Mechanism::Sha512);
    let code = |user: &str, code: ErrorCode| (user.to_owned(), code.code());

    let new = vec![upsertion("ann", small), upsertion("bob", large)];
    let done = altered(&mut socket, &[], new).await;
    assert_eq!(
        done,
        [code("ann", ErrorCode::None), code("bob", ErrorCode::None)]
    );
    let more = altered(&mut socket, &[], vec![upsertion("ann", large)]).await;
    assert_eq!(more, [code("ann", ErrorCode::None)]);
    let ann = ("ann".to_owned(), 0, vec![(2, 4_096), (1, 4_096)]);
    let bob = ("bob".to_owned(), 0, vec![(2, 4_096)]);
    assert_eq!(users(&mut socket, &["ann"]).await, [ann]);
    assert_eq!(users(&mut socket, &[]).await.len(), 2);
    let named = users(&mut socket, &["bob", "eve", "twice", "twice"]).await;
    let failed = |user: &str, code: ErrorCode| (user.to_owned(), code.code(), vec![]);
    let unknown = failed("eve", ErrorCode::ResourceNotFound);
    assert_eq!(
        named,
        [bob, unknown, failed("twice", ErrorCode::DuplicateResource)]
    );

    let wrong =
        |change: fn(&mut alter_user_scram_credentials_request::ScramCredentialUpsertion)| {
            let mut one = upsertion("new", small);
            change(&mut one);
            one
        };
    for (one, expected) in [
        (
            wrong(|u| u.iterations = 4_095),
            ErrorCode::UnacceptableCredential,
        ),
        (
            wrong(|u| u.iterations = 16_385),
            ErrorCode::UnacceptableCredential,
        ),
        (
            wrong(|u| u.iterations = -1),
            ErrorCode::UnacceptableCredential,
        ),
        (
            wrong(|u| u.name = "".into()),
            ErrorCode::UnacceptableCredential,
        ),
        (
            wrong(|u| u.salted_password.truncate(5)),
            ErrorCode::UnacceptableCredential,
        ),
        (
            wrong(|u| u.mechanism = 3),
            ErrorCode::UnsupportedSaslMechanism,
        ),
    ] {
        let name = one.name.to_string();
        assert_eq!(
            altered(&mut socket, &[], vec![one]).await,
            [code(&name, expected)]
        );
    }
    let both = vec![upsertion("new", small), upsertion("new", large)];
    let twice = altered(&mut socket, &[], both).await;
    assert_eq!(twice, [code("new", ErrorCode::DuplicateResource)]);
    let gone = altered(&mut socket, &[("bob", 2), ("ann", 1), ("eve", 1)], vec![]).await;
    let unknown = code("eve", ErrorCode::ResourceNotFound);
    assert_eq!(
        gone,
        [
            code("ann", ErrorCode::None),
            code("bob", ErrorCode::None),
            unknown
        ]
    );
    let left = users(&mut socket, &[]).await;
    assert_eq!(left, [("ann".to_owned(), 0, vec![(2, 4_096)])]);
}

#[tokio::test]
async fn who_may_alter_users_cannot_become_a_super_user() {
    let (mut broker, _) = closed_broker().await;
    broker.set("LOGD_AUTH__SUPER_USERS", "User:root");
    broker.kill_and_restart();
    let mut admin = connect_as(&broker, ADMIN).await;
    let new = ["root", "ann"].map(|user| upsertion(user, Mechanism::Sha256));
    let refused = ErrorCode::ClusterAuthorizationFailed.code();
    let done = altered(&mut admin, &[], new.to_vec()).await;
    assert_eq!(done, [("ann".into(), 0), ("root".into(), refused)]);
}

#[tokio::test]
async fn a_range_of_hosts_allows_and_denies() {
    let mut broker = Broker::start_with(&[
        ("LOGD_AUTH__ACLS", "on"),
        ("LOGD_AUTH__SUPER_USERS", ""),
        ("LOGD_AUTH__ALLOW_IF_NO_ACL", "true"),
    ]);
    let of = |permission, host: &str| {
        let mut acl = acl(PEER, permission, Operation::All, Kind::Group, "g");
        acl.host = host.into();
        acl
    };
    let create = async |broker: &Broker, creations| {
        let request = message!(CreateAclsRequest { creations });
        let answer = ask(&mut broker.connect().await, &request, ACLS_VERSION).await;
        Vec::from_iter(answer.results.iter().map(|result| result.error_code))
    };
    let is_denied = async |broker: &Broker, client| {
        let request = message!(HeartbeatRequest {
            group_id: "g".into()
        });
        let answer = ask(&mut connect_as(broker, client).await, &request, 4).await;
        answer.error_code == ErrorCode::GroupAuthorizationFailed.code()
    };
    let limited = vec![of(ALLOW, "127.0.0.8"), of(DENY, "127.0.0.8/31")];
    let all = [limited, vec![of(ALLOW, "127.0.0.0/28")]].concat();
    assert_eq!(create(&broker, all).await, [0; 3]);
    broker.kill_and_restart();
    // A filter for an address finds only the ACL of that address.
    revoke(&mut broker.connect().await, &[9]).await;
    for (client, expected) in [(7, false), (8, true), (9, true), (15, false), (16, true)] {
        assert_eq!(
            is_denied(&broker, client).await,
            expected,
            "127.0.0.{client}"
        );
    }
}
