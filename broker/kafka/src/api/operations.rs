//! "Authorized operations": what a client may do with a resource, as bits of Kafka's operation
//! numbers.
//!
//! Invariant: while there are no ACLs everybody may do whatever there is to do with that kind of resource.
//! Not here: deciding who may do what (`permission`).

use super::{Context, Services};
use logd_base::access::{Kind, Operation, Resource};

/// Nobody asked, or the resource could not be found.
pub const UNKNOWN: i32 = i32::MIN;

/// What there is to do with a resource of a kind that answers speak of.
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

/// What the client may do with a resource, if it asked.
pub fn told(services: &Services, context: &Context, asked: bool, resource: Resource<'_>) -> i32 {
    match asked {
        true => allowed(resource.kind, |op| services.may_see(context, op, resource)),
        false => UNKNOWN,
    }
}

/// The same for the cluster, of which only those are told who may describe it.
pub fn told_of_cluster(services: &Services, context: &Context, asked: bool) -> i32 {
    let cluster = Resource::CLUSTER;
    match asked && !services.may_see(context, Operation::Describe, cluster) {
        true => 0,
        false => told(services, context, asked, cluster),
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
