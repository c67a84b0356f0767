//! Finds the topics whose partitions a request reads or writes.
//!
//! Clients see the errors in Kafka's order: an unknown ID, a missing permission, an unknown name or partition, an
//! internal topic.
//! `private_topics` has the rules for deleting and configuring internal topics.

use super::permission::AuthorizationCheck;
use super::{RequestContext, Services};
use logd_base::access::{Kind, Namespace, Operation, Resource};
use logd_cluster::{ClusterState, Topic};
use logd_proto::{ErrorCode, Uuid};

/// How a request names a topic.
#[derive(Debug, Clone, Copy)]
pub(super) enum TopicRef<'a> {
    Name(&'a str),
    Id(&'a Uuid),
}

impl TopicRef<'_> {
    /// The code for one partition of a topic that was refused with `code`.
    pub fn partition_error(self, view: &ClusterState, index: i32, code: ErrorCode) -> ErrorCode {
        let topic = match self {
            _ if code != ErrorCode::InvalidTopic => return code,
            Self::Name(name) => view.topic(name),
            Self::Id(id) => view.topic_by_id(id),
        };
        match topic.and_then(|topic| topic.target(index)) {
            Some(_) => code,
            None => ErrorCode::UnknownTopicOrPartition,
        }
    }
}

/// What a request does with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicAccess {
    Produce,
    /// Fetch, ShareFetch and ShareAcknowledge.
    Fetch,
    ListOffsets,
    OffsetForLeaderEpoch,
    DescribeProducers,
    DeleteRecords,
    /// AddPartitionsToTxn from a client.
    AddToTransaction,
    /// AddPartitionsToTxn in a broker's version. The handler authorizes the whole request.
    AddToTransactionAsBroker,
    /// WriteTxnMarkers. The handler authorizes the whole request.
    WriteMarker,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TopicClass {
    Regular,
    /// Only the broker writes to it, and clients may read it.
    Internal,
    /// An internal topic whose service protects the records with permissions of its own.
    Private,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Allow,
    /// As a rule only super users, also without ACLs, because the service's own permissions apply there too.
    Restricted,
    Refuse(ErrorCode),
}

impl TopicAccess {
    /// The operation that the topic's ACLs must allow.
    fn operation(self) -> Option<Operation> {
        match self {
            Self::Produce | Self::AddToTransaction => Some(Operation::Write),
            Self::Fetch | Self::DescribeProducers => Some(Operation::Read),
            Self::ListOffsets | Self::OffsetForLeaderEpoch => Some(Operation::Describe),
            Self::DeleteRecords => Some(Operation::Delete),
            Self::AddToTransactionAsBroker | Self::WriteMarker => None,
        }
    }

    /// What applies beside the ACLs.
    fn rule(self, class: TopicClass) -> Rule {
        use TopicClass::{Internal, Private, Regular};
        match (self, class) {
            (_, Regular)
            | (Self::ListOffsets | Self::OffsetForLeaderEpoch | Self::DescribeProducers, _)
            // Offset commits are part of transactions.
            | (Self::Fetch | Self::AddToTransactionAsBroker | Self::WriteMarker, Internal) => Rule::Allow,
            (Self::Fetch, Private) => Rule::Restricted,
            (Self::Produce | Self::DeleteRecords | Self::WriteMarker, _) => Rule::Refuse(ErrorCode::InvalidTopic),
            (Self::AddToTransaction | Self::AddToTransactionAsBroker, _) => Rule::Refuse(ErrorCode::TopicAuthorizationFailed),
        }
    }
}

/// Resolves the topics of one request. It checks the ACLs of each name once.
pub(super) struct TopicResolver<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    access: TopicAccess,
    acl_check: Option<AuthorizationCheck<'a>>,
}

impl<'a> TopicResolver<'a> {
    pub fn new(services: &'a Services, context: &'a RequestContext, access: TopicAccess) -> Self {
        let acl_check = access.operation().map(|operation| {
            let check = services.authorization_check(context, operation, Kind::Topic);
            match access {
                TopicAccess::OffsetForLeaderEpoch => {
                    check.or_with_cluster(Operation::ClusterAction)
                }
                _ => check,
            }
        });
        Self {
            services,
            context,
            access,
            acl_check,
        }
    }

    /// # Errors
    /// The code for each of the topic's partitions in the response.
    pub fn resolve<'v>(
        &mut self,
        view: &'v ClusterState,
        topic: TopicRef<'_>,
    ) -> Result<&'v Topic, ErrorCode> {
        let topic = match topic {
            // A client without a permission must not learn whether the name exists.
            TopicRef::Name(name) => {
                self.authorize(name)?;
                view.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?
            }
            TopicRef::Id(id) => {
                let topic = view.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
                self.authorize(&topic.name)?;
                topic
            }
        };
        match self.access.rule(self.class_of(topic)) {
            Rule::Allow => Ok(topic),
            Rule::Restricted if self.may_read_private(topic) => Ok(topic),
            Rule::Restricted => Err(ErrorCode::TopicAuthorizationFailed),
            Rule::Refuse(code) => Err(code),
        }
    }

    fn authorize(&mut self, name: &str) -> Result<(), ErrorCode> {
        self.acl_check
            .as_mut()
            .map_or(Ok(()), |acls| acls.check(name))
    }

    fn class_of(&self, topic: &Topic) -> TopicClass {
        match topic.internal {
            false => TopicClass::Regular,
            true if self.services.is_private(topic) => TopicClass::Private,
            true => TopicClass::Internal,
        }
    }

    fn may_read_private(&self, topic: &Topic) -> bool {
        let (requester, resource) = (self.context.requester(), Resource::topic(&topic.name));
        let authorizer = &self.services.authorizer;
        match topic.is_schema_registry() {
            // A mirror link copies the schemas, and should not need a super user for that.
            true => {
                authorizer.authorize_path(requester, Operation::Read, Namespace::SCHEMAS_TOPIC, "")
            }
            false => authorizer.authorize_super_user(requester, Operation::Read, resource),
        }
    }
}
