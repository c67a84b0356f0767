//! ACLs as Kafka has them, and filters that find them.
//!
//! Invariant: [`Acl`] is a format. It stands in the metadata log and in its snapshots, so names stay as they are.

use super::principal::is_principal;
use logd_proto::address::IpRange;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// Kafka's kinds of resources. The numbers are the protocol's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    User = 7,
}

/// What somebody does with a resource. The numbers are the protocol's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// In an ACL: each of the others.
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pattern {
    /// The name itself; `*` stands for every name.
    Literal = 3,
    /// All names that begin like this.
    Prefixed = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    Deny = 2,
    Allow = 3,
}

macro_rules! codes {
    ($($type:ident { $($variant:ident),+ })+) => {$(
        impl $type {
            pub const ALL: &'static [$type] = &[$($type::$variant),+];

            /// What a number of the protocol stands for.
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.code() == code)
            }

            pub const fn code(self) -> i8 {
                self as i8
            }
        }
    )+};
}

codes! {
    Kind { Topic, Group, Cluster, TransactionalId, DelegationToken, User }
    Operation {
        All, Read, Write, Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite,
        CreateTokens, DescribeTokens, TwoPhaseCommit
    }
    Pattern { Literal, Prefixed }
    Permission { Deny, Allow }
}

impl Operation {
    /// Whether whoever may do this may do `other` too. Only what is allowed implies anything.
    pub(super) fn implies(self, other: Operation) -> bool {
        match other {
            Operation::Describe => {
                matches!(
                    self,
                    Operation::Read | Operation::Write | Operation::Delete | Operation::Alter
                )
            }
            Operation::DescribeConfigs => self == Operation::AlterConfigs,
            _ => false,
        }
    }
}

/// One rule: somebody may, or may not, do something with what a name stands for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Acl {
    pub kind: Kind,
    pub name: String,
    pub pattern: Pattern,
    /// `User:ann`; `User:*` is everybody.
    pub principal: String,
    /// An address, a CIDR range, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// What is wrong with an ACL that somebody wants to add.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclMistake {
    #[error("the resource has no name; `*` stands for all")]
    NoName,
    #[error("the name has {0} bytes; {NAME_BYTES_MAX} are possible")]
    LongName(usize),
    #[error("there is one cluster, and its name is `{CLUSTER}`, not {0:?}")]
    Cluster(String),
    #[error("{0:?} is no principal: write User:NAME, or User:* for everybody")]
    Principal(String),
    #[error(
        "{0:?} is not an IP address or range: write one such as 10.0.0.7 or 10.0.0.0/24, or `*` for every host"
    )]
    Host(String),
    #[error("{0:?} would match no client: write a range of IPv4 addresses such as 10.0.0.0/24")]
    MappedRange(String),
}

/// The name of the only resource of kind [`Kind::Cluster`].
pub const CLUSTER: &str = "kafka-cluster";

pub use logd_proto::limits::ACL_NAME_BYTES_MAX as NAME_BYTES_MAX;

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let begin = match self.pattern {
            Pattern::Literal => "",
            Pattern::Prefixed => ", and all names that begin so",
        };
        write!(
            f,
            "{:?} {:?} {:?} on {:?} {:?}{begin}, from {}",
            self.permission, self.principal, self.operation, self.kind, self.name, self.host
        )
    }
}

impl Acl {
    /// # Errors
    /// If the ACL could never apply, or does not say enough.
    pub fn check(&self) -> Result<(), AclMistake> {
        let longest = self.name.len().max(self.principal.len());
        if self.name.is_empty() {
            return Err(AclMistake::NoName);
        }
        if longest > NAME_BYTES_MAX {
            return Err(AclMistake::LongName(longest));
        }
        if self.kind == Kind::Cluster && self.name != CLUSTER {
            return Err(AclMistake::Cluster(self.name.clone()));
        }
        if !is_principal(&self.principal) {
            return Err(AclMistake::Principal(self.principal.clone()));
        }
        Host::parse(&self.host).map(drop)
    }
}

/// Where somebody must come from for an ACL to count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Host {
    Any,
    Address(IpAddr),
    Range(IpRange),
}

impl Host {
    /// Different spellings of an address are the same: Java writes `0:0:0:0:0:0:0:1`.
    ///
    /// # Errors
    /// If the text could match no client.
    pub fn parse(text: &str) -> Result<Self, AclMistake> {
        let host = match text.split_once('/') {
            None if text == "*" => Some(Host::Any),
            None => text
                .parse()
                .ok()
                .map(|ip: IpAddr| Host::Address(ip.to_canonical())),
            // An IPv4 client counts as IPv4 on every socket, so it is in no range of IPv6 addresses.
            Some((network, _))
                if network
                    .parse()
                    .is_ok_and(|ip: IpAddr| ip != ip.to_canonical()) =>
            {
                return Err(AclMistake::MappedRange(text.to_owned()));
            }
            Some(_) => IpRange::parse_acl_range(text).map(Host::Range),
        };
        host.ok_or_else(|| AclMistake::Host(text.to_owned()))
    }

    /// `address`: canonical, so that IPv4 is IPv4 on a socket of either kind.
    pub(super) fn holds(self, address: IpAddr) -> bool {
        match self {
            Host::Any => true,
            Host::Address(own) => own == address,
            Host::Range(range) => range.contains(address),
        }
    }
}

/// Which names a filter finds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameFilter {
    /// ACLs of exactly this name, with one pattern or with either.
    Exactly(Option<Pattern>, String),
    /// All ACLs that count for this name: also `*`, and prefixes of it.
    Affecting(String),
    /// With one pattern or with either, whatever the name.
    AnyName(Option<Pattern>),
}

/// Finds ACLs. What is absent matches everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclFilter {
    pub kind: Option<Kind>,
    pub name: NameFilter,
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

impl AclFilter {
    pub fn finds(&self, acl: &Acl) -> bool {
        fn fits<T: PartialEq>(wanted: Option<&T>, found: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == found)
        }
        // As in Kafka, a range is compared as text: it does not find the addresses and ranges inside it.
        let host = |wanted: &String| match (Host::parse(wanted), Host::parse(&acl.host)) {
            (Ok(Host::Address(wanted)), Ok(Host::Address(found))) => wanted == found,
            _ => *wanted == acl.host,
        };
        let name = match &self.name {
            NameFilter::Exactly(pattern, name) => {
                fits(pattern.as_ref(), &acl.pattern) && *name == acl.name
            }
            NameFilter::Affecting(name) => acl.stands_for(name),
            NameFilter::AnyName(pattern) => fits(pattern.as_ref(), &acl.pattern),
        };
        name && fits(self.kind.as_ref(), &acl.kind)
            && fits(self.principal.as_ref(), &acl.principal)
            && fits(self.operation.as_ref(), &acl.operation)
            && fits(self.permission.as_ref(), &acl.permission)
            && self.host.as_ref().is_none_or(host)
    }
}

impl Acl {
    pub(super) fn stands_for(&self, name: &str) -> bool {
        match self.pattern {
            Pattern::Literal => self.name == "*" || self.name == name,
            Pattern::Prefixed => name.starts_with(&self.name),
        }
    }
}
