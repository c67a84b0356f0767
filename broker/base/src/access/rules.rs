//! All ACLs of a cluster, and the decision.
//!
//! A question looks at the ACLs of its resource's name, of `*`, and of the name's prefixes, however many others there are.

use super::acl::{Acl, AclFilter, CLUSTER, Host, Kind, Operation, Pattern, Permission};
use super::principal::{EVERYBODY, Principal};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

/// What somebody wants to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource<'a> {
    pub kind: Kind,
    pub name: &'a str,
}

impl Resource<'static> {
    pub const CLUSTER: Self = Resource {
        kind: Kind::Cluster,
        name: CLUSTER,
    };
}

impl<'a> Resource<'a> {
    pub fn topic(name: &'a str) -> Self {
        let kind = Kind::Topic;
        Self { kind, name }
    }

    pub fn group(name: &'a str) -> Self {
        let kind = Kind::Group;
        Self { kind, name }
    }

    pub fn transactional_id(name: &'a str) -> Self {
        let kind = Kind::TransactionalId;
        Self { kind, name }
    }
}

/// A hierarchy of resources that Kafka's protocol has no resource type for. Its ACLs are topic ACLs on names that no topic
/// can have: a prefix with a colon, then the path.
///
/// Only an allow whose name has that prefix counts, and [`Policy::allow_if_no_acl`] does not apply. So nothing that was
/// granted for topics opens a namespace. Denies match as usual.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Namespace(&'static str);

impl Namespace {
    /// The nodes of the coordination tree, such as `tree:/solr`.
    pub const TREE: Self = Self("tree:");

    /// The buckets of the S3 endpoint, such as `bucket:checkpoints`.
    pub const BUCKET: Self = Self("bucket:");

    /// The subjects of the schema registry, such as `subject:orders-value`.
    pub const SUBJECT: Self = Self("subject:");

    /// With an empty path, the registry's topic. It holds all subjects, so only an allow that names it counts.
    pub const SCHEMAS_TOPIC: Self = Self("_schemas");

    const ALL: [Self; 3] = [Self::TREE, Self::BUCKET, Self::SUBJECT];

    /// The name that ACLs use for a path.
    pub fn resource_name(self, path: &str) -> String {
        [self.0, path].concat()
    }

    /// The namespace that a resource is in, and its path there.
    pub fn split(resource: Resource<'_>) -> Option<(Self, &str)> {
        let name = (resource.kind == Kind::Topic).then_some(resource.name)?;
        let mut namespaces = Self::ALL.into_iter();
        namespaces.find_map(|namespace| Some((namespace, name.strip_prefix(namespace.0)?)))
    }
}

/// Who asks, and from where.
#[derive(Debug, Clone, Copy)]
pub struct Asker<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
}

/// What counts beside the ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// They may do everything.
    pub super_users: BTreeSet<String>,
    /// What no ACL is about is open to everybody.
    pub allow_if_no_acl: bool,
}

impl Policy {
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        principal.is_broker_service() || self.super_users.contains(principal.as_str())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    pub why: Why,
}

/// What decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Why {
    SuperUser,
    Acl(Arc<Acl>),
    /// No ACL is about this resource.
    NoAcl,
    /// There are ACLs, and none of them allows it.
    NotAllowed,
}

/// The ACLs of one kind of resource, by what they stand for.
#[derive(Debug, Clone, Default)]
struct Named {
    literal: HashMap<String, Vec<Rule>>,
    prefixed: HashMap<String, Vec<Rule>>,
    /// How long the prefixes are, and how many names have each length.
    lengths: BTreeMap<usize, usize>,
}

/// An ACL, ready to be compared.
#[derive(Debug, Clone)]
struct Rule {
    acl: Arc<Acl>,
    host: Host,
}

impl Rule {
    /// `None` if the ACL's host is invalid.
    fn of(acl: &Arc<Acl>) -> Option<Self> {
        let (acl, host) = (acl.clone(), Host::parse(&acl.host).ok()?);
        Some(Self { acl, host })
    }

    fn is_about(&self, asker: Asker<'_>) -> bool {
        let principal = &self.acl.principal;
        (principal == EVERYBODY || principal == asker.principal.as_str())
            && self.host.holds(asker.host.to_canonical())
    }

    fn denies(&self, operation: Operation) -> bool {
        let own = self.acl.operation;
        self.acl.permission == Permission::Deny && (own == Operation::All || own == operation)
    }

    fn allows(&self, operation: Operation) -> bool {
        let own = self.acl.operation;
        self.acl.permission == Permission::Allow
            && (own == Operation::All || own == operation || own.implies(operation))
    }
}

/// The ACLs of a cluster. Equal if the ACLs are.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    all: BTreeSet<Arc<Acl>>,
    kinds: BTreeMap<Kind, Named>,
}

impl PartialEq for Rules {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

impl FromIterator<Acl> for Rules {
    fn from_iter<T: IntoIterator<Item = Acl>>(acls: T) -> Self {
        let mut rules = Self::default();
        for acl in acls {
            rules.insert(acl);
        }
        rules
    }
}

impl Rules {
    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.all.iter().map(|acl| &**acl)
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.all.contains(acl)
    }

    /// The ACLs that a filter finds, in order.
    pub fn find<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        self.iter().filter(|acl| filter.finds(acl))
    }

    /// False if it was there. What never passed [`Acl::check`] is kept, and applies to nobody.
    pub fn insert(&mut self, acl: Acl) -> bool {
        let acl = Arc::new(acl);
        if !self.all.insert(acl.clone()) {
            return false;
        }
        let Some(rule) = Rule::of(&acl) else {
            return true;
        };
        let named = self.kinds.entry(acl.kind).or_default();
        match acl.pattern {
            Pattern::Literal => named
                .literal
                .entry(acl.name.clone())
                .or_default()
                .push(rule),
            Pattern::Prefixed => {
                let rules = named.prefixed.entry(acl.name.clone()).or_default();
                if rules.is_empty() {
                    *named.lengths.entry(acl.name.len()).or_default() += 1;
                }
                rules.push(rule);
            }
        }
        true
    }

    /// False if it was not there.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        if !self.all.remove(acl) {
            return false;
        }
        let Some(named) = self.kinds.get_mut(&acl.kind) else {
            return true;
        };
        let of_pattern = match acl.pattern {
            Pattern::Literal => &mut named.literal,
            Pattern::Prefixed => &mut named.prefixed,
        };
        let Some(rules) = of_pattern.get_mut(&acl.name) else {
            return true;
        };
        rules.retain(|rule| *rule.acl != *acl);
        if rules.is_empty() {
            of_pattern.remove(&acl.name);
            if acl.pattern == Pattern::Prefixed
                && let Some(names) = named.lengths.get_mut(&acl.name.len())
            {
                *names -= 1;
                if *names == 0 {
                    named.lengths.remove(&acl.name.len());
                }
            }
        }
        true
    }

    /// What counts for a name: the ACLs of it, of `*`, and of each of its prefixes.
    fn about<'a>(&'a self, kind: Kind, name: &'a str) -> impl Iterator<Item = &'a Rule> {
        let named = self.kinds.get(&kind).into_iter();
        named.flat_map(move |named| {
            let every = (name != "*").then(|| named.literal.get("*")).flatten();
            let literal = named.literal.get(name).into_iter().chain(every);
            let lengths = named.lengths.range(..=name.len());
            let prefixes =
                lengths.filter_map(|(length, _)| named.prefixed.get(name.get(..*length)?));
            literal.chain(prefixes).flatten()
        })
    }

    /// Whether somebody may do something.
    pub fn decide(
        &self,
        policy: &Policy,
        asker: Asker<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision {
        self.decide_in(None, policy, asker, operation, resource)
    }

    /// As [`Rules::decide`], for a path in a namespace.
    pub fn decide_path(
        &self,
        policy: &Policy,
        asker: Asker<'_>,
        operation: Operation,
        namespace: Namespace,
        path: &str,
    ) -> Decision {
        let name = namespace.resource_name(path);
        self.decide_in(
            Some(namespace),
            policy,
            asker,
            operation,
            Resource::topic(&name),
        )
    }

    /// Whether the asker may learn that a path exists: with Describe on it, or because it leads to a path on which the
    /// asker has an allow. Clients check each ancestor before they create a node.
    pub fn is_path_visible(
        &self,
        policy: &Policy,
        asker: Asker<'_>,
        namespace: Namespace,
        path: &str,
    ) -> bool {
        let decision = self.decide_path(policy, asker, Operation::Describe, namespace, path);
        if decision.allowed || matches!(decision.why, Why::Acl(_)) {
            return decision.allowed;
        }
        let below = namespace.resource_name(path.trim_end_matches('/')) + "/";
        // The first ACL with this name in the order of `Acl`: no principal is empty.
        let first = Acl {
            kind: Kind::Topic,
            name: below,
            pattern: Pattern::Literal,
            principal: String::new(),
            host: String::new(),
            operation: Operation::All,
            permission: Permission::Deny,
        };
        self.all
            .range::<Acl, _>(&first..)
            .take_while(|acl| acl.kind == first.kind && acl.name.starts_with(&first.name))
            .filter(|acl| acl.permission == Permission::Allow)
            .filter_map(Rule::of)
            .any(|rule| rule.is_about(asker))
    }

    fn decide_in(
        &self,
        namespace: Option<Namespace>,
        policy: &Policy,
        asker: Asker<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision {
        if policy.is_super_user(asker.principal) {
            return Decision {
                allowed: true,
                why: Why::SuperUser,
            };
        }
        let (mut any, mut allowing) = (false, None);
        for rule in self.about(resource.kind, resource.name) {
            any = true;
            if !rule.is_about(asker) {
                continue;
            }
            if rule.denies(operation) {
                let why = Why::Acl(rule.acl.clone());
                return Decision {
                    allowed: false,
                    why,
                };
            }
            let counts =
                namespace.is_none_or(|Namespace(prefix)| rule.acl.name.starts_with(prefix));
            if allowing.is_none() && counts && rule.allows(operation) {
                allowing = Some(rule);
            }
        }
        match (allowing, any) {
            (Some(rule), _) => Decision {
                allowed: true,
                why: Why::Acl(rule.acl.clone()),
            },
            (None, false) => Decision {
                allowed: policy.allow_if_no_acl && namespace.is_none(),
                why: Why::NoAcl,
            },
            (None, true) => Decision {
                allowed: false,
                why: Why::NotAllowed,
            },
        }
    }

    /// Whether there is any name of this kind with which somebody may do something.
    pub fn decide_any(
        &self,
        policy: &Policy,
        asker: Asker<'_>,
        operation: Operation,
        kind: Kind,
    ) -> bool {
        let may = |name: &str| {
            let resource = Resource { kind, name };
            Namespace::split(resource).is_none()
                && self.decide(policy, asker, operation, resource).allowed
        };
        // A name that no ACL is about, unless it is about all.
        if may("\u{10FFFF}") {
            return true;
        }
        let Some(named) = self.kinds.get(&kind) else {
            return false;
        };
        let allows = |rules: &[Rule]| {
            let mut rules = rules.iter();
            rules.any(|rule| rule.is_about(asker) && rule.allows(operation))
        };
        let mut literal = named.literal.iter();
        let mut prefixed = named.prefixed.iter();
        literal.any(|(name, rules)| allows(rules) && may(name))
            || prefixed.any(|(prefix, rules)| allows(rules) && may(&format!("{prefix}\u{10FFFF}")))
    }
}
