//! Describes, creates and deletes ACLs.

use logd_proto::message;
use logd_proto::messages::create_acls_request::AclCreation;
use logd_proto::messages::delete_acls_request::DeleteAclsFilter;
use logd_proto::messages::describe_acls_response::DescribeAclsResource;
use logd_proto::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::Admin;
use crate::cluster::max_version;
use crate::error::AdminError;

macro_rules! words {
    ($(#[$about:meta])* $type:ident { $($variant:ident = $code:literal $word:literal,)+ }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        #[allow(missing_docs)]
        pub enum $type {
            $($variant = $code,)+
        }

        impl $type {
            /// All variants known to this client.
            pub const ALL: &'static [$type] = &[$($type::$variant),+];

            /// The name used on the command line.
            pub const fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $word,)+
                }
            }

            fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| *known as i8 == code)
            }
        }
    };
}

words! {
    /// The resource type of an ACL.
    ResourceKind {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
}

words! {
    /// The operation that an ACL allows or denies.
    Operation {
        All = 2 "all",
        Read = 3 "read",
        Write = 4 "write",
        Create = 5 "create",
        Delete = 6 "delete",
        Alter = 7 "alter",
        Describe = 8 "describe",
        ClusterAction = 9 "cluster-action",
        DescribeConfigs = 10 "describe-configs",
        AlterConfigs = 11 "alter-configs",
        IdempotentWrite = 12 "idempotent-write",
        CreateTokens = 13 "create-tokens",
        DescribeTokens = 14 "describe-tokens",
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

/// The protocol's codes for filters, pattern types and permission types.
const ANY: i8 = 1;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// The name of the cluster resource.
const CLUSTER: &str = "kafka-cluster";

/// At most about 2 MiB, and short work even for a broker that compares each deletion with all its ACLs.
pub const ACLS_PER_REQUEST: usize = 1_000;

/// An ACL binding: allows or denies a principal one operation on a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Acl {
    /// The principal, such as `User:ann`; `User:*` matches all users.
    pub principal: String,
    /// The permission type: `true` for allow, `false` for deny. A deny overrides any allow.
    pub allowed: bool,
    /// The operation.
    pub operation: Operation,
    /// The resource type.
    pub kind: ResourceKind,
    /// The resource name; `*` matches all names.
    pub name: String,
    /// Whether the pattern type is `PREFIXED` rather than `LITERAL`.
    pub is_prefix: bool,
    /// The client address that the ACL applies to, or a CIDR range such as `10.0.0.0/24`; `*` matches any host.
    pub host: String,
}

impl Acl {
    /// Creates an allow ACL for any host. The name `orders*` is a prefixed pattern, and `*` matches all names.
    pub fn allow(principal: &str, operation: Operation, kind: ResourceKind, name: &str) -> Acl {
        let (name, is_prefix) = match name.strip_suffix('*') {
            Some(prefix) if !prefix.is_empty() => (prefix, true),
            _ => (name, false),
        };
        Acl {
            principal: principal.to_owned(),
            allowed: true,
            operation,
            kind,
            name: match kind {
                ResourceKind::Cluster => CLUSTER.to_owned(),
                _ => name.to_owned(),
            },
            is_prefix: is_prefix && kind != ResourceKind::Cluster,
            host: "*".to_owned(),
        }
    }

    /// Turns the ACL into a deny.
    #[must_use]
    pub fn denied(mut self) -> Acl {
        self.allowed = false;
        self
    }

    /// Restricts the ACL to clients that connect from this address or CIDR range.
    #[must_use]
    pub fn from_host(mut self, host: &str) -> Acl {
        host.clone_into(&mut self.host);
        self
    }

    /// Returns the resource name in the syntax of [`Acl::allow`].
    pub fn pattern(&self) -> String {
        match self.is_prefix {
            true => format!("{}*", self.name),
            false => self.name.clone(),
        }
    }
}

impl Admin {
    /// Lists all ACLs, except those with a resource type or an operation that is newer than this client.
    ///
    /// # Errors
    /// Returns [`ErrorCode::SecurityDisabled`](crate::ErrorCode::SecurityDisabled) if authorization is disabled.
    pub async fn describe_acls(&self) -> Result<Vec<Acl>, AdminError> {
        self.describe_known_acls(&mut Vec::new()).await
    }

    /// Like [`describe_acls`](Admin::describe_acls), and adds to `omitted` a description of each
    /// ACL that it leaves out.
    pub(crate) async fn describe_known_acls(
        &self,
        omitted: &mut Vec<String>,
    ) -> Result<Vec<Acl>, AdminError> {
        let request = message!(DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        });
        let attempt = || async {
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
            let error_message = response.error_message.as_deref();
            AdminError::check("ACLs", response.error_code, error_message)?;
            Ok::<_, AdminError>(response.resources)
        };
        Ok(known_acls(&self.cluster.retrying(attempt).await?, omitted))
    }

    /// Creates ACLs. An ACL that already exists is not an error.
    ///
    /// More than 1,000 take several requests, in an order in which no allow takes effect before a deny that limits it.
    ///
    /// # Errors
    /// Returns the broker's error for the first rejected ACL, and sends no further request. The accepted ones are still
    /// created.
    pub async fn create_acls(&self, acls: &[Acl]) -> Result<(), AdminError> {
        for piece in split_acl_creation(acls) {
            self.create_acls_at_once(&piece).await?;
        }
        Ok(())
    }

    async fn create_acls_at_once(&self, acls: &[Acl]) -> Result<(), AdminError> {
        let creations = acls.iter().map(|acl| {
            message!(AclCreation {
                resource_type: acl.kind as i8,
                resource_name: acl.name.as_str().into(),
                resource_pattern_type: if acl.is_prefix { PREFIXED } else { LITERAL },
                principal: acl.principal.as_str().into(),
                host: acl.host.as_str().into(),
                operation: acl.operation as i8,
                permission_type: if acl.allowed { ALLOW } else { DENY },
            })
        });
        let request = message!(CreateAclsRequest {
            creations: creations.collect(),
        });
        let create = || async {
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
            for (acl, result) in acls.iter().zip(&response.results) {
                let error_message = result.error_message.as_deref();
                AdminError::check(&subject(acl), result.error_code, error_message)?;
            }
            Ok(())
        };
        self.cluster.retrying(create).await
    }

    /// Deletes exactly these ACLs. An ACL that does not exist is not an error.
    ///
    /// More than 1,000 take several requests, in an order in which no deny is deleted before an allow that it limits.
    ///
    /// # Errors
    /// Returns the broker's error for the first rejected deletion, and sends no further request. The accepted ones are
    /// still deleted.
    pub async fn delete_acls(&self, acls: &[Acl]) -> Result<(), AdminError> {
        for piece in split_acl_deletion(acls) {
            self.delete_acls_at_once(&piece).await?;
        }
        Ok(())
    }

    async fn delete_acls_at_once(&self, acls: &[Acl]) -> Result<(), AdminError> {
        let filters = acls.iter().map(|acl| {
            message!(DeleteAclsFilter {
                resource_type_filter: acl.kind as i8,
                resource_name_filter: Some(acl.name.as_str().into()),
                pattern_type_filter: if acl.is_prefix { PREFIXED } else { LITERAL },
                principal_filter: Some(acl.principal.as_str().into()),
                host_filter: Some(acl.host.as_str().into()),
                operation: acl.operation as i8,
                permission_type: if acl.allowed { ALLOW } else { DENY },
            })
        });
        let request = message!(DeleteAclsRequest {
            filters: filters.collect(),
        });
        let delete = || async {
            let response = self.cluster.call_any(&request, max_version::NEWEST).await?;
            for (acl, result) in acls.iter().zip(&response.filter_results) {
                let error_message = result.error_message.as_deref();
                AdminError::check(&subject(acl), result.error_code, error_message)?;
            }
            Ok(())
        };
        self.cluster.retrying(delete).await
    }
}

/// The ACLs of each request that creates these, in order: denies come before the allows that they limit.
pub fn split_acl_creation(acls: &[Acl]) -> Vec<Vec<Acl>> {
    split(acls, false)
}

/// The ACLs of each request that deletes these, in order: allows go before the denies that limit them.
pub fn split_acl_deletion(acls: &[Acl]) -> Vec<Vec<Acl>> {
    split(acls, true)
}

/// The ACLs on the cluster decide whether the caller may continue, and any first one ends
/// `allow.everyone.if.no.acl.found` there. So they come last, and those that grant Alter stay next to the denies.
fn split(acls: &[Acl], is_deletion: bool) -> Vec<Vec<Acl>> {
    if acls.len() <= ACLS_PER_REQUEST {
        return vec![acls.to_vec()];
    }
    let is_on_cluster = |acl: &Acl| acl.kind == ResourceKind::Cluster;
    let (on_cluster, others): (Vec<Acl>, Vec<Acl>) = acls.iter().cloned().partition(is_on_cluster);
    let mut pieces: Vec<Vec<Acl>> = Vec::new();
    for mut part in [others, on_cluster] {
        part.sort_by_key(|acl| {
            let covers_alter = matches!(acl.operation, Operation::Alter | Operation::All);
            (acl.allowed, !covers_alter)
        });
        let first = pieces.len();
        pieces.extend(part.chunks(ACLS_PER_REQUEST).map(<[Acl]>::to_vec));
        if is_deletion {
            pieces[first..].reverse();
        }
    }
    pieces
}

fn known_acls(resources: &[DescribeAclsResource], omitted: &mut Vec<String>) -> Vec<Acl> {
    let mut acls = Vec::new();
    for resource in resources {
        for acl in &resource.acls {
            let kind = ResourceKind::from_code(resource.resource_type);
            let is_known = matches!(resource.pattern_type, LITERAL | PREFIXED)
                && matches!(acl.permission_type, ALLOW | DENY);
            match (kind, Operation::from_code(acl.operation)) {
                (Some(kind), Some(operation)) if is_known => acls.push(Acl {
                    principal: acl.principal.to_string(),
                    allowed: acl.permission_type == ALLOW,
                    operation,
                    kind,
                    name: resource.resource_name.to_string(),
                    is_prefix: resource.pattern_type == PREFIXED,
                    host: acl.host.to_string(),
                }),
                _ => omitted.push(format!(
                    "an ACL of {:?} on {:?} is of a kind that this client does not know",
                    acl.principal.as_str(),
                    resource.resource_name.as_str()
                )),
            }
        }
    }
    acls.sort();
    acls
}

fn subject(acl: &Acl) -> String {
    let (kind, name) = (acl.kind.name(), acl.pattern());
    format!(
        "{} of {:?} for {kind} {name:?}",
        acl.operation.name(),
        acl.principal
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use logd_proto::messages::describe_acls_response::AclDescription;

    #[test]
    fn every_operation_of_kafka_is_listed_and_a_later_one_is_reported() {
        let acls = (2..=16).map(|operation| {
            message!(AclDescription {
                operation,
                permission_type: DENY
            })
        });
        let resource = message!(DescribeAclsResource {
            resource_type: ResourceKind::User as i8,
            pattern_type: LITERAL,
            acls: acls.collect(),
        });
        let mut omitted = Vec::new();
        let known = known_acls(&[resource], &mut omitted);
        assert_eq!((known.len(), omitted.len()), (14, 1));
    }

    #[test]
    fn many_acls_are_split_in_a_safe_order() {
        let mut acls = Vec::new();
        for kind in [ResourceKind::Cluster, ResourceKind::Topic] {
            let allow = |user, operation| Acl::allow(&format!("User:{user}"), operation, kind, "t");
            acls.extend((0..1_500).map(|user| allow(user, Operation::Describe)));
            acls.extend([
                allow(0, Operation::Alter),
                allow(0, Operation::Read).denied(),
            ]);
        }
        assert_eq!(split_acl_creation(&acls[..1_000]), [&acls[..1_000]]);
        let mut pieces = split_acl_creation(&acls);
        assert_eq!(
            Vec::from_iter(pieces.iter().map(Vec::len)),
            [1_000, 502, 1_000, 502]
        );
        for (piece, kind) in [(0, ResourceKind::Topic), (2, ResourceKind::Cluster)] {
            let (first, second) = (&pieces[piece][0], &pieces[piece][1]);
            assert_eq!((first.kind, first.allowed), (kind, false));
            assert_eq!(second.operation, Operation::Alter);
        }
        pieces.swap(0, 1);
        pieces.swap(2, 3);
        assert_eq!(split_acl_deletion(&acls), pieces);
    }

    #[test]
    fn a_star_behind_a_name_means_all_that_begin_so() {
        let of = |kind, name| {
            let acl = Acl::allow("User:a", Operation::Read, kind, name);
            (acl.name.clone(), acl.is_prefix, acl.pattern())
        };
        let topic = |name| of(ResourceKind::Topic, name);
        assert_eq!(topic("orders*"), ("orders".into(), true, "orders*".into()));
        assert_eq!(topic("*"), ("*".into(), false, "*".into()));
        assert_eq!(topic("a*b"), ("a*b".into(), false, "a*b".into()));
        assert_eq!(of(ResourceKind::Cluster, "x*").0, CLUSTER);
    }
}
