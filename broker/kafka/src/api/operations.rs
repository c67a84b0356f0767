//! The `authorized_operations` fields of responses: a bit set of the operations that the client may
//! perform on a resource.
//!
//! Without ACLs, the set contains every operation that applies to the resource type. `permission`
//! makes the decisions.

use super::{RequestContext, Services};
use logd_base::access::{Kind, Operation, Resource};

/// The client did not request the operations, or the resource was not found.
pub const UNKNOWN: i32 = i32::MIN;

/// The operations that apply to a resource type, for the types that responses report.
fn possible(kind: Kind) -> &'static [Operation] {
    use Operation::*;
    match kind {
        Kind::Topic => &[
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ],
        Kind::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        Kind::Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        Kind::TransactionalId | Kind::DelegationToken | Kind::User => &[],
    }
}

/// The operations that the client may perform on a resource, if it requested them.
pub fn authorized(
    services: &Services,
    context: &RequestContext,
    is_requested: bool,
    resource: Resource<'_>,
) -> i32 {
    match is_requested {
        true => allowed(resource.kind, |op| services.may_see(context, op, resource)),
        false => UNKNOWN,
    }
}

/// Like [`authorized`], for the cluster. The set is empty unless the client may describe the
/// cluster.
pub fn authorized_on_cluster(
    services: &Services,
    context: &RequestContext,
    is_requested: bool,
) -> i32 {
    let cluster = Resource::CLUSTER;
    match is_requested && !services.may_see(context, Operation::Describe, cluster) {
        true => 0,
        false => authorized(services, context, is_requested, cluster),
    }
}

fn allowed(kind: Kind, may: impl Fn(Operation) -> bool) -> i32 {
    let allowed = possible(kind).iter().filter(|operation| may(**operation));
    allowed.fold(0, |bits, operation| bits | 1 << operation.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_bits_of_kafkas_numbers() {
        assert_eq!(allowed(Kind::Topic, |_| true), 0b1101_1111_1000);
        assert_eq!(allowed(Kind::Cluster, |_| true), 0b1_1111_1010_0000);
        assert_eq!(allowed(Kind::Group, |_| true), 0b1101_0100_1000);
        let reads = |operation| operation == Operation::Read;
        assert_eq!(allowed(Kind::Group, reads), 0b1000);
    }
}
