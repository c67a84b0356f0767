//! All ACLs of a cluster, and the decision.
//!
//! A decision reads only the ACLs of its resource's name, of `*`, and of the name's prefixes. Among those, it reads only
//! the ones of its principal and of `User:*`.

use super::acl::{Acl, AclFilter, CLUSTER, Host, Kind, Operation, Pattern, Permission};
use super::acl_table::AclTable;
use super::principal::{EVERYBODY, Principal};
use imbl::{HashMap, OrdMap};
use std::collections::{BTreeMap, BTreeSet};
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
    literal: HashMap<Arc<str>, ByPrincipal>,
    prefixed: HashMap<Arc<str>, ByPrincipal>,
}

/// The ACLs of one name and pattern. Neither the map nor any of its lists is empty.
type ByPrincipal = OrdMap<Arc<str>, Arc<Vec<Rule>>>;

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

/// The ACLs of a cluster. Equal if the ACLs are. A clone shares its tables with the original.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    table: AclTable,
    /// The index for decisions. It omits the ACLs whose hosts are invalid.
    kinds: BTreeMap<Kind, Named>,
}

impl PartialEq for Rules {
    fn eq(&self, other: &Self) -> bool {
        self.table.all() == other.table.all()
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
        self.table.all().len()
    }

    pub fn is_empty(&self) -> bool {
        self.table.all().is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.table.all().iter().map(|acl| &**acl)
    }

    pub fn contains(&self, acl: &Acl) -> bool {
        self.table.all().contains(acl)
    }

    /// The ACLs that a filter finds, in order.
    pub fn find<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a Acl> {
        self.candidates(filter).filter(|acl| filter.finds(acl))
    }

    /// The ACLs that [`Rules::find`] compares with the filter. Only a filter without a name, a principal and a host other
    /// than `*` needs a scan.
    pub fn candidates<'a>(&'a self, filter: &AclFilter) -> impl Iterator<Item = &'a Acl> + use<'a> {
        self.table.candidates(filter).map(|acl| &**acl)
    }

    /// False if it was there. What never passed [`Acl::check`] is kept, and applies to nobody.
    pub fn insert(&mut self, acl: Acl) -> bool {
        let Some(acl) = self.table.insert(acl) else {
            return false;
        };
        if let Some(rule) = Rule::of(&acl) {
            self.change_rules(&acl, |rules| rules.push(rule));
        }
        true
    }

    /// False if it was not there.
    pub fn remove(&mut self, acl: &Acl) -> bool {
        let Some(acl) = self.table.remove(acl) else {
            return false;
        };
        self.change_rules(&acl, |rules| {
            rules.retain(|rule| !Arc::ptr_eq(&rule.acl, &acl));
        });
        true
    }

    /// Changes the list for the resource and principal of `acl`.
    fn change_rules(&mut self, acl: &Acl, change: impl FnOnce(&mut Vec<Rule>)) {
        let (name, principal) = (acl.name.as_str(), acl.principal.as_str());
        let named = self.kinds.entry(acl.kind).or_default();
        let by_name = match acl.pattern {
            Pattern::Literal => &mut named.literal,
            Pattern::Prefixed => &mut named.prefixed,
        };
        let by_principal = by_name.entry(Arc::from(name)).or_default();
        let rules = Arc::make_mut(by_principal.entry(Arc::from(principal)).or_default());
        change(rules);
        if rules.is_empty() {
            by_principal.remove(principal);
        }
        if by_principal.is_empty() {
            by_name.remove(name);
        }
    }

    /// What counts for a name: the ACLs of it, of `*`, and of each of its prefixes.
    fn about<'a>(&'a self, kind: Kind, name: &'a str) -> impl Iterator<Item = &'a ByPrincipal> {
        let named = self.kinds.get(&kind).into_iter();
        named.flat_map(move |named| {
            let every = (name != "*").then(|| named.literal.get("*")).flatten();
            let literal = named.literal.get(name).into_iter().chain(every);
            let prefixes = self.table.prefixes(kind, name);
            literal.chain(prefixes.filter_map(move |prefix| named.prefixed.get(prefix)))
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
        self.table
            .with_name_prefix(Kind::Topic, &below)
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
        let host = asker.host.to_canonical();
        for by_principal in self.about(resource.kind, resource.name) {
            any = true;
            for principal in [asker.principal.as_str(), EVERYBODY] {
                let Some(rules) = by_principal.get(principal) else {
                    continue;
                };
                for rule in rules.iter().filter(|rule| rule.host.holds(host)) {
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
        let own = self.table.of_principal(asker.principal.as_str());
        own.chain(self.table.of_principal(EVERYBODY))
            .filter(|acl| acl.kind == kind)
            .filter_map(Rule::of)
            .filter(|rule| rule.is_about(asker) && rule.allows(operation))
            .any(|rule| match rule.acl.pattern {
                Pattern::Literal => may(&rule.acl.name),
                Pattern::Prefixed => may(&format!("{}\u{10FFFF}", rule.acl.name)),
            })
    }
}
