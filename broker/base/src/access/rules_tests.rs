//! The decision: a table of cases that are easily got wrong, and a naive model that it must always agree with.

use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::net::IpAddr;

fn acl(permission: Permission, who: &str, operation: Operation, kind: Kind, name: &str) -> Acl {
    let (name, pattern) = match name.strip_suffix("..") {
        Some(prefix) => (prefix, Pattern::Prefixed),
        None => (name, Pattern::Literal),
    };
    Acl {
        kind,
        name: name.to_owned(),
        pattern,
        principal: format!("User:{who}"),
        host: "*".into(),
        operation,
        permission,
    }
}

fn allow(who: &str, operation: Operation, kind: Kind, name: &str) -> Acl {
    acl(Permission::Allow, who, operation, kind, name)
}

fn deny(who: &str, operation: Operation, kind: Kind, name: &str) -> Acl {
    acl(Permission::Deny, who, operation, kind, name)
}

struct Case {
    rules: Rules,
    policy: Policy,
}

impl Case {
    fn of(acls: impl IntoIterator<Item = Acl>) -> Self {
        Self {
            rules: acls.into_iter().collect(),
            policy: Policy::default(),
        }
    }

    fn open_without_acl(mut self) -> Self {
        self.policy.allow_if_no_acl = true;
        self
    }

    fn may(&self, who: &str, operation: Operation, kind: Kind, name: &str) -> bool {
        let (principal, host) = (Principal::user(who), IpAddr::from([10, 0, 0, 1]));
        let asker = Asker {
            principal: &principal,
            host,
        };
        let resource = Resource { kind, name };
        let decision = self.rules.decide(&self.policy, asker, operation, resource);
        decision.allowed
    }
}

use Kind::{Group, Topic};
use Operation::{All, Describe, Read, Write};

#[test]
fn a_deny_beats_every_allow_of_the_same_name() {
    let case = Case::of([
        allow("*", Read, Topic, "a.."),
        deny("bob", All, Topic, "ab"),
    ]);
    assert!(!case.may("bob", Read, Topic, "ab"));
    assert!(case.may("bob", Read, Topic, "abc") && case.may("ann", Read, Topic, "ab"));
}

#[test]
fn an_allow_implies_describe_and_a_deny_implies_nothing() {
    let case = Case::of([
        deny("ann", Read, Topic, "x"),
        allow("ann", Write, Topic, "x"),
    ]);
    assert!(case.may("ann", Describe, Topic, "x") && !case.may("ann", Read, Topic, "x"));
}

#[test]
fn one_acl_closes_a_name_for_all_others_and_a_star_closes_all_names() {
    let case = Case::of([allow("ann", Read, Topic, "x")]).open_without_acl();
    assert!(!case.may("bob", Read, Topic, "x") && case.may("bob", Read, Topic, "y"));
    let case = Case::of([allow("ann", Read, Topic, "*")]).open_without_acl();
    assert!(!case.may("bob", Read, Topic, "y") && case.may("ann", Read, Topic, "y"));
}

#[test]
fn as_a_prefix_a_star_is_a_star() {
    let case = Case::of([allow("ann", All, Group, "*..")]);
    assert!(!case.may("ann", Read, Group, "g") && case.may("ann", Read, Group, "*g"));
}

#[test]
fn super_users_may_do_what_is_denied_to_them() {
    let mut case = Case::of([deny("*", All, Topic, "*")]);
    case.policy.super_users = BTreeSet::from(["User:root".to_owned()]);
    assert!(case.may("root", Write, Topic, "x") && !case.may("ann", Write, Topic, "x"));
}

#[test]
fn hosts_are_addresses_however_they_are_written() {
    let from = |host: &str, address: &str| {
        let acl = Acl {
            host: host.into(),
            ..allow("ann", Read, Topic, "x")
        };
        assert_eq!(acl.check(), Ok(()), "{host}");
        let (rules, principal) = (Rules::from_iter([acl]), Principal::user("ann"));
        let asker = Asker {
            principal: &principal,
            host: address.parse().unwrap(),
        };
        let topic = Resource::topic("x");
        rules.decide(&Policy::default(), asker, Read, topic).allowed
    };
    assert!(from("0:0:0:0:0:0:0:1", "::1") && from("10.0.0.1", "::ffff:10.0.0.1"));
    assert!(from("::ffff:10.0.0.1", "10.0.0.1") && !from("10.0.0.1", "10.0.0.2"));
    for (range, inside, outside) in [
        ("10.0.0.0/24", "10.0.0.0", "10.0.1.0"),
        ("10.0.0.9/24", "::ffff:10.0.0.255", "9.255.255.255"),
        ("10.0.0.7/32", "10.0.0.7", "10.0.0.6"),
        ("0.0.0.0/0", "255.255.255.255", "::1"),
        ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
        ("::/0", "::1", "::ffff:10.0.0.1"),
    ] {
        assert!(from(range, inside) && !from(range, outside), "{range}");
    }
}

#[test]
fn a_range_that_is_invalid_or_matches_no_client_is_refused() {
    let invalid = "/ /8 */0 10.0.0.0/ 10.0.0.0/33 ::/129 10.0.0.0/+8 10.0.0.0/0008 10.0.0.0/8/8 10/8 example.org/24";
    for host in invalid.split(' ') {
        assert_eq!(Host::parse(host), Err(AclMistake::Host(host.into())));
    }
    for host in ["::ffff:10.0.0.0/104", "::ffff:10.0.0.0/8"] {
        assert_eq!(Host::parse(host), Err(AclMistake::MappedRange(host.into())));
    }
}

#[test]
fn what_could_never_apply_is_refused() {
    let good = allow("ann", Read, Topic, "x");
    let with = |change: fn(&mut Acl)| {
        let mut acl = good.clone();
        change(&mut acl);
        acl.check()
    };
    assert_eq!(with(|_| ()), Ok(()));
    assert_eq!(with(|acl| acl.name.clear()), Err(AclMistake::NoName));
    assert!(with(|acl| acl.host = "shop.example.org".into()).is_err());
    assert!(with(|acl| acl.principal = "ann".into()).is_err());
    assert!(with(|acl| acl.principal = "Group:ann".into()).is_err());
    assert!(with(|acl| acl.kind = Kind::Cluster).is_err());
    assert!(with(|acl| acl.name = "x".repeat(2_000)).is_err());
}

#[test]
fn any_topic_will_do_for_who_may_write_to_one() {
    let any = |acls: &[Acl]| {
        let (rules, principal) = (
            Rules::from_iter(acls.iter().cloned()),
            Principal::user("ann"),
        );
        let asker = Asker {
            principal: &principal,
            host: [127, 0, 0, 1].into(),
        };
        rules.decide_any(&Policy::default(), asker, Write, Topic)
    };
    assert!(!any(&[]) && !any(&[allow("ann", Read, Topic, "x")]));
    assert!(any(&[allow("ann", Write, Topic, "x")]) && any(&[allow("ann", All, Topic, "x..")]));
    let allowed = allow("ann", Write, Topic, "xy..");
    assert!(!any(&[allowed.clone(), deny("*", Write, Topic, "x..")]));
    assert!(any(&[allowed, deny("*", Write, Topic, "xy")]));
}

#[test]
fn a_filter_finds_by_name_or_by_what_a_name_is_affected_by() {
    let rules = Rules::from_iter([
        allow("ann", Read, Topic, "*"),
        allow("ann", Read, Topic, "or.."),
        allow("ann", Read, Topic, "orders"),
        allow("ann", Read, Group, "orders"),
    ]);
    let found = |name: NameFilter| {
        let filter = AclFilter {
            kind: Some(Topic),
            name,
            principal: None,
            host: None,
            operation: None,
            permission: None,
        };
        rules.find(&filter).count()
    };
    assert_eq!(found(NameFilter::Affecting("orders".into())), 3);
    assert_eq!(found(NameFilter::Exactly(None, "orders".into())), 1);
    assert_eq!(found(NameFilter::AnyName(Some(Pattern::Literal))), 2);
    assert_eq!(found(NameFilter::AnyName(None)), 3);
}

#[test]
fn a_filter_with_a_name_a_principal_or_a_host_reads_only_its_own_acls() {
    let numbered = |n: u8| {
        let (user, topic) = (format!("u{n}"), format!("t{n:03}"));
        let from_host = Acl {
            host: format!("10.0.0.{n}"),
            ..allow(&user, Read, Topic, &topic)
        };
        [from_host, allow(&user, Read, Topic, "shared")]
    };
    let rules = Rules::from_iter((0..200).flat_map(numbered));
    let read = |name: NameFilter, principal: Option<&str>, host: Option<&str>| {
        let filter = AclFilter {
            kind: None,
            name,
            principal: principal.map(String::from),
            host: host.map(String::from),
            operation: None,
            permission: None,
        };
        rules.candidates(&filter).count()
    };
    let exactly = |name: &str| NameFilter::Exactly(None, name.into());
    assert_eq!(read(exactly("t007"), None, None), 1);
    assert_eq!(read(exactly("shared"), Some("User:u7"), None), 1);
    assert_eq!(read(NameFilter::Affecting("t007".into()), None, None), 1);
    assert_eq!(read(NameFilter::AnyName(None), Some("User:u7"), None), 2);
    assert_eq!(read(NameFilter::AnyName(None), None, Some("10.0.0.7")), 1);
}

/// The decision as the documentation has it, without any index.
fn naive(acls: &[Acl], policy: &Policy, asker: Asker<'_>, op: Operation, r: Resource<'_>) -> bool {
    if policy.super_users.contains(asker.principal.as_str()) {
        return true;
    }
    let here = acls.iter().filter(|a| {
        let literal = a.pattern == Pattern::Literal && (a.name == r.name || a.name == "*");
        let prefixed = a.pattern == Pattern::Prefixed && r.name.starts_with(&a.name);
        a.kind == r.kind && (literal || prefixed)
    });
    let here: Vec<_> = here.collect();
    if here.is_empty() {
        return policy.allow_if_no_acl;
    }
    let mine = here.into_iter().filter(|a| {
        let who = a.principal == asker.principal.as_str() || a.principal == "User:*";
        who && (a.host == "*" || a.host == asker.host.to_string())
    });
    let mine: Vec<_> = mine.collect();
    let is = |a: &Acl, operations: &[Operation]| operations.contains(&a.operation);
    let denies = |a: &&Acl| a.permission == Permission::Deny && is(a, &[All, op]);
    let allows = |a: &&Acl| {
        let implied = match op {
            Describe => is(a, &[Read, Write, Operation::Delete, Operation::Alter]),
            Operation::DescribeConfigs => is(a, &[Operation::AlterConfigs]),
            _ => false,
        };
        a.permission == Permission::Allow && (is(a, &[All, op]) || implied)
    };
    !mine.iter().any(denies) && mine.iter().any(allows)
}

fn any_of<T: Clone + std::fmt::Debug + 'static>(of: &[T]) -> impl Strategy<Value = T> + use<T> {
    proptest::sample::select(of.to_vec())
}

const NAMES: [&str; 8] = ["a", "ab", "abc", "b", "*", "*a", "ä", "äb"];
const USERS: [&str; 4] = ["ann", "bob", "*", "ANONYMOUS"];
const HOSTS: [&str; 3] = ["*", "10.0.0.1", "10.0.0.2"];

prop_compose! {
    fn some_acl()(
        name in any_of(&NAMES), user in any_of(&USERS), host in any_of(&HOSTS), kind in any_of(&[Topic, Group]),
        pattern in any_of(Pattern::ALL), operation in any_of(Operation::ALL), permission in any_of(Permission::ALL),
    ) -> Acl {
        let (principal, host) = (format!("User:{user}"), host.to_owned());
        Acl { kind, name: name.to_owned(), pattern, principal, host, operation, permission }
    }
}

/// Two spellings of an address, a range, and a host that is invalid.
const FILTERED_HOSTS: [&str; 5] = ["*", "::1", "0:0:0:0:0:0:0:1", "10.0.0.0/8", "invalid"];

prop_compose! {
    fn some_filter()(
        (name, pattern, form) in (any_of(&NAMES), proptest::option::of(any_of(Pattern::ALL)), 0..3_u8),
        kind in proptest::option::of(any_of(&[Topic, Group])), user in proptest::option::of(any_of(&USERS)),
        host in proptest::option::of(any_of(&FILTERED_HOSTS)),
    ) -> AclFilter {
        let name = match form {
            0 => NameFilter::Exactly(pattern, name.to_owned()),
            1 => NameFilter::Affecting(name.to_owned()),
            _ => NameFilter::AnyName(pattern),
        };
        let (principal, host) = (user.map(|user| format!("User:{user}")), host.map(String::from));
        AclFilter { kind, name, principal, host, operation: None, permission: None }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn the_indexes_find_what_a_scan_finds_and_a_clone_keeps_its_acls(
        acls in proptest::collection::vec((some_acl(), any_of(&FILTERED_HOSTS)), 0..80),
        filters in proptest::collection::vec(some_filter(), 20),
    ) {
        let acls: Vec<Acl> = acls.into_iter().map(|(acl, host)| Acl { host: host.to_owned(), ..acl }).collect();
        let before = Rules::from_iter(acls.iter().cloned());
        let mut after = before.clone();
        for acl in acls.iter().step_by(3) {
            after.remove(acl);
        }
        prop_assert!(acls.iter().all(|acl| before.contains(acl)));
        for filter in &filters {
            for rules in [&before, &after] {
                let found: Vec<&Acl> = rules.find(filter).collect();
                let scanned: Vec<&Acl> = rules.iter().filter(|acl| filter.finds(acl)).collect();
                prop_assert_eq!(found, scanned, "{:?}", filter);
            }
        }
    }

    /// Two thousand clusters, and each question of a few hundred to each.
    #[test]
    fn the_index_and_the_naive_model_decide_alike(
        acls in proptest::collection::vec(some_acl(), 0..12), gone in proptest::collection::vec(some_acl(), 0..4),
        allow_if_no_acl: bool,
    ) {
        let mut rules = Rules::from_iter(acls.iter().chain(&gone).cloned());
        for acl in &gone {
            rules.remove(acl);
        }
        let left: Vec<Acl> = acls.into_iter().filter(|acl| !gone.contains(acl)).collect();
        prop_assert_eq!(&rules, &Rules::from_iter(left.iter().cloned()));
        let super_users = BTreeSet::from(["User:root".to_owned()]);
        let policy = Policy { super_users, allow_if_no_acl };
        for who in ["ann", "bob", "root"] {
            let principal = Principal::user(who);
            for (host, operation) in [1, 2].into_iter().flat_map(|h| Operation::ALL.iter().map(move |o| (h, *o))) {
                let asker = Asker { principal: &principal, host: [10, 0, 0, host].into() };
                for (kind, name) in NAMES.iter().flat_map(|n| [(Topic, *n), (Group, *n)]) {
                    let resource = Resource { kind, name };
                    let decided = rules.decide(&policy, asker, operation, resource);
                    let expected = naive(&left, &policy, asker, operation, resource);
                    prop_assert_eq!(decided.allowed, expected, "{:?} {:?} {:?}", who, operation, resource);
                }
            }
        }
    }
}

impl Case {
    fn with_asker<T>(who: &str, decide: impl FnOnce(Asker<'_>) -> T) -> T {
        decide(Asker {
            principal: &Principal::user(who),
            host: IpAddr::from([10, 0, 0, 1]),
        })
    }

    fn may_read_node(&self, who: &str, path: &str) -> bool {
        let (rules, policy) = (&self.rules, &self.policy);
        Self::with_asker(who, |asker| {
            rules
                .decide_path(policy, asker, Operation::Read, Namespace::TREE, path)
                .allowed
        })
    }

    fn sees_node(&self, who: &str, path: &str) -> bool {
        Self::with_asker(who, |asker| {
            self.rules
                .is_path_visible(&self.policy, asker, Namespace::TREE, path)
        })
    }
}

#[test]
fn nothing_granted_for_topics_opens_the_tree() {
    let grants = ["*", "t..", "tree.."].map(|name| allow("*", Operation::All, Kind::Topic, name));
    for case in [Case::of(grants), Case::of([]).open_without_acl()] {
        assert!(case.may("ann", Operation::Read, Kind::Topic, "trees"));
        assert!(!case.may_read_node("ann", "/a"));
        assert!(!case.sees_node("ann", "/"));
    }
}

#[test]
fn any_matching_deny_closes_the_tree_except_for_super_users() {
    for name in ["*", "t..", "tree:/..", "tree:/a"] {
        let mut case = Case::of([
            allow("*", Operation::All, Kind::Topic, "tree:/.."),
            deny("ann", Operation::All, Kind::Topic, name),
        ]);
        assert!(case.may_read_node("bob", "/a"));
        assert!(!case.may_read_node("ann", "/a") && !case.sees_node("ann", "/a"));
        case.policy.super_users.insert("User:ann".into());
        assert!(case.may_read_node("ann", "/a"));
    }
}

#[test]
fn a_grant_on_a_subtree_reveals_only_its_ancestors() {
    let case = Case::of([
        allow("ann", Operation::Read, Kind::Topic, "tree:/a/b"),
        allow("ann", Operation::Read, Kind::Topic, "tree:/a/b/.."),
        allow("bob", Operation::Read, Kind::Topic, "tree:/c/d"),
        deny("ann", Operation::Read, Kind::Topic, "tree:/e/f"),
        allow("ann", Operation::Read, Kind::Group, "tree:/g/h"),
    ]);
    for (path, readable, visible) in [
        ("/", false, true),
        ("/a", false, true),
        ("/a/b", true, true),
        ("/a/b/c", true, true),
        ("/a/bc", false, false),
        ("/ab", false, false),
        ("/c", false, false),
        ("/e", false, false),
        ("/g", false, false),
    ] {
        let found = (case.may_read_node("ann", path), case.sees_node("ann", path));
        assert_eq!(found, (readable, visible), "{path}");
    }
}

#[test]
fn a_grant_on_the_tree_is_no_grant_on_any_topic() {
    let case = Case::of([allow("ann", Operation::All, Kind::Topic, "tree:/..")]);
    assert!(!Case::with_asker("ann", |asker| {
        case.rules
            .decide_any(&case.policy, asker, Operation::Write, Kind::Topic)
    }));
}
