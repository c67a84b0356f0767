//! The ACLs in order, with the indexes that spare a filter from reading them all.
//!
//! A clone shares the B-trees' nodes with the original, so a change copies only the nodes on its path.

use super::acl::{Acl, AclFilter, Host, Kind, NameFilter, Operation, Pattern, Permission};
use imbl::OrdSet;
use std::collections::BTreeMap;
use std::sync::Arc;

type Candidates<'a> = Box<dyn Iterator<Item = &'a Arc<Acl>> + 'a>;

#[derive(Debug, Clone, Default)]
pub(super) struct AclTable {
    all: OrdSet<Arc<Acl>>,
    by_principal: Index,
    /// By [`host_key`].
    by_host: Index,
    /// The number of prefixed ACLs of each kind and length of name.
    prefix_lengths: BTreeMap<(Kind, usize), usize>,
}

/// A secondary index. The ACLs of one key are in the order of the table.
#[derive(Debug, Clone, Default)]
struct Index(OrdSet<(Arc<str>, Arc<Acl>)>);

impl Index {
    fn insert(&mut self, key: &str, acl: &Arc<Acl>) {
        self.0.insert((Arc::from(key), acl.clone()));
    }

    fn remove(&mut self, key: &str, acl: &Arc<Acl>) {
        let entry: (Arc<str>, Arc<Acl>) = (Arc::from(key), acl.clone());
        self.0.remove(&entry);
    }

    fn get<'a>(&'a self, key: &str) -> Candidates<'a> {
        let key: Arc<str> = Arc::from(key);
        let lowest = lower_bound(Kind::Topic, "", Pattern::Literal, "");
        let first = (key.clone(), Arc::new(lowest));
        let entries = self.0.range::<_, (Arc<str>, Arc<Acl>)>(first..);
        let of_key = entries.take_while(move |entry| entry.0 == key);
        Box::new(of_key.map(|entry| &entry.1))
    }
}

/// No ACL with these fields sorts before the result.
fn lower_bound(kind: Kind, name: &str, pattern: Pattern, principal: &str) -> Acl {
    Acl {
        kind,
        name: name.to_owned(),
        pattern,
        principal: principal.to_owned(),
        host: String::new(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

/// All spellings of an address have the same key. `*` has none, because most ACLs have that host.
fn host_key(host: &str) -> Option<String> {
    match Host::parse(host) {
        Ok(Host::Any) => None,
        Ok(Host::Address(address)) => Some(address.to_string()),
        Ok(Host::Range(_)) | Err(_) => Some(host.to_owned()),
    }
}

impl AclTable {
    pub fn all(&self) -> &OrdSet<Arc<Acl>> {
        &self.all
    }

    /// Returns the stored ACL, if it is new.
    pub fn insert(&mut self, acl: Acl) -> Option<Arc<Acl>> {
        if self.all.contains(&acl) {
            return None;
        }
        let acl = Arc::new(acl);
        self.all.insert(acl.clone());
        self.by_principal.insert(&acl.principal, &acl);
        if let Some(host) = host_key(&acl.host) {
            self.by_host.insert(&host, &acl);
        }
        if acl.pattern == Pattern::Prefixed {
            let length = (acl.kind, acl.name.len());
            *self.prefix_lengths.entry(length).or_default() += 1;
        }
        Some(acl)
    }

    /// Returns what [`Self::insert`] returned for this ACL, if it was there.
    pub fn remove(&mut self, acl: &Acl) -> Option<Arc<Acl>> {
        let acl = self.all.remove(acl)?;
        self.by_principal.remove(&acl.principal, &acl);
        if let Some(host) = host_key(&acl.host) {
            self.by_host.remove(&host, &acl);
        }
        let length = (acl.kind, acl.name.len());
        if acl.pattern == Pattern::Prefixed
            && let Some(count) = self.prefix_lengths.get_mut(&length)
        {
            *count -= 1;
            if *count == 0 {
                self.prefix_lengths.remove(&length);
            }
        }
        Some(acl)
    }

    /// The prefixes of `name` that are as long as the name of some prefixed ACL, shortest first.
    pub fn prefixes<'a>(&'a self, kind: Kind, name: &'a str) -> impl Iterator<Item = &'a str> {
        let lengths = self.prefix_lengths.range((kind, 0)..=(kind, name.len()));
        lengths.filter_map(move |(&(_, length), _)| name.get(..length))
    }

    pub fn of_principal<'a>(&'a self, principal: &str) -> Candidates<'a> {
        self.by_principal.get(principal)
    }

    /// The ACLs whose names begin with `prefix`, in order.
    pub fn with_name_prefix<'a>(&'a self, kind: Kind, prefix: &str) -> Candidates<'a> {
        let first = lower_bound(kind, prefix, Pattern::Literal, "");
        let acls = self.all.range::<_, Acl>(&first..);
        Box::new(acls.take_while(move |acl| acl.kind == kind && acl.name.starts_with(&first.name)))
    }

    /// Every ACL that the filter finds, and perhaps others, in order.
    pub fn candidates<'a>(&'a self, filter: &AclFilter) -> Candidates<'a> {
        let (NameFilter::Exactly(_, name) | NameFilter::Affecting(name)) = &filter.name else {
            return self.candidates_of_any_name(filter);
        };
        let principal = filter.principal.as_deref().unwrap_or_default();
        let kinds = match &filter.kind {
            Some(kind) => std::slice::from_ref(kind),
            None => Kind::ALL,
        };
        let mut bounds = Vec::new();
        for &kind in kinds {
            let mut add = |name: &str, pattern: Pattern| {
                bounds.push(lower_bound(kind, name, pattern, principal));
            };
            match &filter.name {
                NameFilter::Exactly(Some(pattern), _) => add(name, *pattern),
                NameFilter::Exactly(None, _) => {
                    add(name, Pattern::Literal);
                    add(name, Pattern::Prefixed);
                }
                _ => {
                    add(name, Pattern::Literal);
                    add("*", Pattern::Literal);
                    for prefix in self.prefixes(kind, name) {
                        add(prefix, Pattern::Prefixed);
                    }
                }
            }
        }
        bounds.sort_unstable();
        bounds.dedup();
        Box::new(
            bounds
                .into_iter()
                .flat_map(move |first| self.of_resource(first)),
        )
    }

    fn candidates_of_any_name<'a>(&'a self, filter: &AclFilter) -> Candidates<'a> {
        let host = filter.host.as_deref().and_then(host_key);
        match (&filter.principal, host, filter.kind) {
            (Some(principal), _, _) => self.by_principal.get(principal),
            (None, Some(host), _) => self.by_host.get(&host),
            (None, None, Some(kind)) => self.with_name_prefix(kind, ""),
            (None, None, None) => Box::new(self.all.iter()),
        }
    }

    /// The ACLs with the kind, name and pattern of `first`, and with its principal unless that is empty.
    fn of_resource(&self, first: Acl) -> impl Iterator<Item = &Arc<Acl>> {
        let acls = self.all.range::<_, Acl>(&first..);
        acls.take_while(move |acl| {
            (acl.kind, acl.pattern) == (first.kind, first.pattern)
                && acl.name == first.name
                && (first.principal.is_empty() || acl.principal == first.principal)
        })
    }
}
