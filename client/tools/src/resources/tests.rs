use std::collections::{BTreeMap, BTreeSet};

use logd_client_core::{Acl, Operation, Quota, ResourceKind};
use logd_proto::limits::{ACLS_MAX, QUOTAS_MAX, USERS_MAX};
use logd_proto::scram::Mechanism;

use super::diff::diff;
use super::export::render;
use super::file::{PasswordSource, parse};
use super::limits::exceeded;
use super::model::{ExistingTopic, PasswordCheck, Problem, Resources, Snapshot, quota_entity};

fn parsed(text: impl AsRef<str>) -> Result<Resources, Vec<Problem>> {
    parse(text.as_ref(), &|source| match source {
        PasswordSource::File("empty") => Ok(Vec::new()),
        PasswordSource::File(_) => Ok(b"hunter2".to_vec()),
        PasswordSource::Variable(name) => Err(format!("{name} is not set")),
    })
}

/// The plan's summaries, then its warnings, then the problems.
fn planned(text: &str, cluster: &Snapshot, prune: bool) -> Vec<String> {
    let (plan, problems) = diff(&parsed(text).unwrap(), cluster, prune);
    assert!(
        !format!("{plan:?}").contains("104, 117"),
        "a password shows"
    );
    let summaries = plan.changes.iter().flat_map(super::Change::summaries);
    let lines = summaries.map(|summary| summary.to_string());
    let lines = lines.chain(plan.warnings);
    lines
        .chain(problems.iter().map(Problem::to_string))
        .collect()
}

fn cluster() -> Snapshot {
    let topic = |name: &str, internal, config: &[(&str, &str)]| {
        let config = config.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        let topic = ExistingTopic {
            internal,
            partitions: 2,
            replication_factor: 2,
            config: config.collect(),
        };
        (name.to_owned(), topic)
    };
    let config = [
        ("cleanup.policy", "compact,delete"),
        ("logd.single.copy.enable", "true"),
        ("min.cleanable.dirty.ratio", "1.0"),
        ("retention.ms", "86400000"),
    ];
    let mut quota = Quota::of(Some("ann"), None);
    (quota.produce, quota.consume) = (Some(1_024), Some(5));
    let read = |principal| Acl::allow(principal, Operation::Read, ResourceKind::Topic, "o*");
    Snapshot {
        topics: BTreeMap::from([
            topic("orders", false, &config),
            topic("old", false, &[]),
            topic("__heartbeat", false, &[]),
            topic("state", true, &[]),
        ]),
        users: ["ann", "bob"]
            .map(|name| (name.to_owned(), Mechanism::ALL.to_vec()))
            .into(),
        passwords: BTreeMap::new(),
        acls: Some(BTreeSet::from([read("User:ann"), read("User:bob")])),
        quotas: BTreeMap::from([(quota_entity(&quota), quota)]),
        omitted: Vec::new(),
        caller: Some("ann".to_owned()),
    }
}

#[test]
fn each_invalid_entry_is_reported_with_its_line() {
    let acl = |rest| format!("[[acls]]\nprincipal = 'User:a'\noperations = ['read']\n{rest}");
    let acls = [
        "resource = 'topic'",
        "resource = 'topics'",
        "resource = 'cluster'\nhost = 'h'",
    ]
    .map(acl);
    let cases = [
        ("[[topics]]\nname = 'a b'", "invalid topic name"),
        ("[[topics]]\nname = 'a'\npartitions = 0", "from 1 to"),
        ("[[topics]]\nname = 'b'\nconfig.x = []", "needs a string"),
        (
            "[[topics]]\nname = 'c'\nconfig = { a.b = 1, 'a.b' = 2 }",
            "twice",
        ),
        ("[[topics]]\nname = 'x_y'", "already declared at line 1"),
        (
            "[[users]]\nname = 'a'\npassword = 'hunter2'",
            "password_file",
        ),
        ("[[users]]\nname = 'b'\npassword_env = 'B'", "B is not set"),
        ("[[users]]\nname = 'c'\npassword_file = 'empty'", "is empty"),
        (acls[0].as_str(), "names is missing"),
        (acls[1].as_str(), "expected topic, group"),
        (acls[2].as_str(), "IP address"),
        ("[[quotas]]\nproduce = 1", "needs user"),
        ("[[quotas]]\nuser = 'a'", "no limit"),
        ("[[quotas]]\nuser = 'a'\nproduce = '1G'", "10MiB"),
        ("[[quotas]]\nuser = 'a'\nmutation_rate = nan", "above zero"),
        ("[[quotas]]\nip = '::1'\nproduce = 1", "only to ip"),
    ];
    let mut text = "[[topics]]\nname = 'x.y'\n".to_owned();
    let mut lines = Vec::new();
    for (entry, _) in cases {
        lines.push(text.lines().count() + 1);
        text += &format!("{entry}\n\n");
    }
    let problems = parsed(text.replace('\n', "\r\n")).unwrap_err();
    assert_eq!(problems.iter().map(|p| p.line).collect::<Vec<_>>(), lines);
    for (problem, (_, expected)) in problems.iter().zip(cases) {
        assert!(problem.message.contains(expected), "{problem}");
    }
}

#[test]
fn syntax_errors_have_a_line_and_do_not_quote_it() {
    for text in [
        "[[users]]\nname = 'a'\npassword = hunter2\n",
        "[[users]]\nname = 'a'\npasword = 'hunter2'\n",
        "\n\nusers = ['a:hunter2']\n",
    ] {
        let problems = parsed(text).unwrap_err();
        assert_eq!(problems[0].line, 3, "{problems:?}");
        assert!(!problems[0].message.contains("hunter2"), "{problems:?}");
    }
}

#[test]
fn another_encoding_is_named_with_its_line() {
    let file = b"[[users]]\nname = 'a'\n# hunter2 \xff\n";
    let error = Resources::read(&file[..], std::path::Path::new("")).unwrap_err();
    let expected = "line 3 is not UTF-8 text: save the file as UTF-8";
    assert_eq!(error.to_string(), expected);
}

#[test]
fn nothing_is_deleted_without_prune_and_spelling_is_no_difference() {
    let file = "users = []\nacls = []
        [[topics]]
        name = 'orders'
        config = { cleanup.policy = 'delete, compact', min.cleanable.dirty.ratio = 1 }
        [[quotas]]
        user = 'ann'
        produce = '1KiB'";
    assert_eq!(planned(file, &cluster(), false), [""; 0]);
    let pruned = [
        "delete topic-config orders: retention.ms=86400000",
        "delete quota user=ann: consume=5",
        "delete topic old: with all its records",
        "delete user bob",
        "delete acl User:bob: allow read on topic o*",
        "user \"ann\" is not in the file, but is kept: you are logged in as it",
        "ACLs of \"User:ann\" that are not in the file are kept: you are logged in as it",
    ];
    assert_eq!(planned(file, &cluster(), true), pruned);
    assert_eq!(planned("", &cluster(), true), [""; 0], "absent kinds stay");
}

#[test]
fn impossible_changes_are_problems() {
    let file = "topics = [{ name = 'orders', partitions = 1, replication_factor = 3 },
        { name = 'state' }, { name = '__transaction_state' }]
        users = [{ name = 'eve' }, { name = 'ann' }]";
    let problems = planned(file, &cluster(), false);
    let expected = [
        "line 1: topic \"orders\" has 2 partitions",
        "line 1: topic \"orders\" has replication factor 2; run `logctl topic alter",
        "line 2: topic \"state\" is internal",
        "line 2: topic \"__transaction_state\" is internal",
        "line 3: user \"eve\" does not exist",
    ];
    assert_eq!(problems.len(), expected.len(), "{problems:?}");
    for (problem, start) in problems.iter().zip(expected) {
        assert!(problem.starts_with(start), "{problem}");
    }
}

#[test]
fn a_password_is_written_unless_it_is_known_to_match() {
    let file = "users = [{ name = 'ann', password_file = 'f' }]";
    let mut cluster = cluster();
    for (check, expected) in [
        (PasswordCheck::Differs, "update user ann: password"),
        (PasswordCheck::Unknown, "rewrite user ann: password"),
        (PasswordCheck::Matches, ""),
    ] {
        cluster.passwords.insert("ann".to_owned(), check);
        assert_eq!(planned(file, &cluster, false).concat(), expected);
    }
    cluster.users.insert("ann".into(), vec![Mechanism::Sha512]);
    let half_created = planned(file, &cluster, false);
    assert_eq!(half_created, ["update user ann: password"]);
    cluster.passwords.clear();
    let at_first_start = planned(file, &cluster, false);
    assert_eq!(
        at_first_start,
        ["user \"ann\", who exists with only one SCRAM mechanism"]
    );
}

#[test]
fn another_spelling_of_an_acls_host_is_no_difference() {
    for (stored, declared) in [("0:0:0:0:0:0:0:1", "::1"), ("10.0.0.1", "::FFFF:10.0.0.1")] {
        let mut acl = Acl::allow("User:bob", Operation::Read, ResourceKind::Topic, "o");
        acl.host = stored.to_owned();
        let mut cluster = cluster();
        cluster.acls = Some(BTreeSet::from([acl]));
        let file = format!(
            "acls = [{{ principal = 'User:bob', resource = 'topic', names = ['o'], operations = ['read'], host = '{declared}' }}]"
        );
        assert_eq!(planned(&file, &cluster, true), [""; 0]);
    }
}

#[test]
fn a_host_may_be_a_range_and_its_deny_precedes_the_allows() {
    let file = |host: &str| {
        let acl = "principal = 'User:a', resource = 'topic', names = ['o'], operations = ['read']";
        format!("acls = [{{ {acl} }}, {{ {acl}, permission = 'deny', host = '{host}' }}]")
    };
    for host in ["10.0.0.0/8", "fd00::/128"] {
        let (plan, _) = diff(&parsed(file(host)).unwrap(), &cluster(), false);
        let requests: Vec<_> = plan.changes.iter().map(super::Change::summaries).collect();
        assert_eq!(requests.len(), 2);
        assert_eq!(
            requests[0][0].detail,
            format!("deny read on topic o from {host}")
        );
    }
    for host in ["10.0.0.0/33", "10.0.0.0/", "::ffff:10.0.0.0/104", "h/8"] {
        assert!(parsed(file(host)).is_err(), "{host}");
    }
}

#[test]
fn an_export_with_unusual_names_applies_without_a_change() {
    let mut cluster = cluster();
    cluster.caller = None;
    for name in ["a*", "*", "\"\\\n\u{1b}\u{9b}é", "kafka-cluster"] {
        cluster
            .users
            .insert(name.to_owned(), vec![Mechanism::Sha256]);
        let mut quota = Quota::of(Some(name), Some(name));
        quota.produce = Some(1 << 63);
        quota.request_percentage = logd_client_core::QuotaRate::new(1e21);
        cluster.quotas.insert(quota_entity(&quota), quota);
        for (kind, is_prefix) in ResourceKind::ALL
            .iter()
            .flat_map(|k| [(*k, true), (*k, false)])
        {
            let mut acl = Acl::allow(&format!("User:{name}"), Operation::All, kind, name);
            if kind != ResourceKind::Cluster {
                acl.name = name.to_owned();
            }
            acl.is_prefix = is_prefix;
            let denied = acl.clone().denied().from_host("0:0:0:0:0:0:0:1");
            cluster.acls.as_mut().unwrap().extend([acl, denied]);
        }
    }
    let export = render(&cluster);
    assert_eq!(export.warnings, [""; 0]);
    let text = export.toml;
    assert!(!text.contains(|c: char| c.is_control() && c != '\n'));
    assert_eq!(planned(&text, &cluster, true), [""; 0]);
}

#[test]
fn an_export_says_what_it_lacks_and_what_cannot_be_applied() {
    let mut cluster = cluster();
    cluster.omitted.push("a limit".to_owned());
    let acl = Acl::allow("Group:ops", Operation::Read, ResourceKind::Topic, "o");
    cluster.acls = Some(BTreeSet::from([acl]));
    let export = render(&cluster);
    let comments = "# not exported: a limit\n# cannot be applied: invalid principal \"Group:ops\"";
    assert!(export.toml.starts_with(comments), "{}", export.toml);
    assert_eq!(export.warnings.len(), 2);
}

#[test]
fn a_space_around_a_principals_name_must_be_meant() {
    let acl = "[[acls]]\nprincipal = 'User: ann'\nresource = 'cluster'\noperations = ['all']\n";
    let problems = parsed(acl).unwrap_err();
    assert!(
        problems[0].message.contains("write \"User:ann\""),
        "{problems:?}"
    );
    let meant = parsed(format!("{acl}verbatim_principal = true")).unwrap();
    let cluster = Snapshot {
        acls: meant.acls.clone(),
        ..Snapshot::default()
    };
    assert_eq!(parsed(render(&cluster).toml).unwrap().acls, meant.acls);
}

#[test]
fn a_file_may_reach_a_limit_but_not_exceed_it() {
    let acl = |n: usize| {
        Acl::allow(
            "User:a",
            Operation::Read,
            ResourceKind::Topic,
            &n.to_string(),
        )
    };
    let quota = |n: usize| {
        let quota = Quota::of(Some(&n.to_string()), None);
        (quota_entity(&quota), quota)
    };
    // Each kind has one free place, and the names from "1" on exist.
    let cluster = Snapshot {
        acls: Some((1..ACLS_MAX).map(acl).collect()),
        users: (1..USERS_MAX)
            .map(|n| (n.to_string(), Vec::new()))
            .collect(),
        quotas: (1..QUOTAS_MAX).map(quota).collect(),
        ..Snapshot::default()
    };
    let check = |text: &str| exceeded(&parsed(text).unwrap(), &cluster).concat();
    for (kind, entry) in [
        (
            "ACLs",
            "[[acls]]\nprincipal = 'User:a'\noperations = ['read']\nresource = 'topic'\nnames = ['NAME']\n",
        ),
        ("users", "[[users]]\nname = 'NAME'\npassword_file = 'f'\n"),
        ("quotas", "[[quotas]]\nuser = 'NAME'\nproduce = 1\n"),
    ] {
        let file = |names: [&str; 2]| names.map(|name| entry.replace("NAME", name)).concat();
        assert_eq!(check(&file(["1", "new"])), "");
        let message = check(&file(["new", "newer"]));
        let expected = format!(
            "the limit on {kind} per cluster is 50000, but the cluster has 49999 and the file adds 2 "
        );
        assert!(message.starts_with(&expected), "{message}");
    }
    let two_values = check("quotas = [{ user = 'new', produce = 1, consume = 1 }]");
    assert!(two_values.contains("each value"), "{two_values}");
    let huge = check("quotas = [{ user = '1', mutation_rate = 1e16 }]");
    assert!(huge.contains("value is 9000000000000000,"), "{huge}");
}
