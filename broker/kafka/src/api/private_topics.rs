//! What Kafka's clients may do with a private internal topic: one whose records a service protects with permissions of
//! its own, and which only that service creates.
//!
//! `topic_resolver` has the rules for reading and writing its records. CreatePartitions refuses every internal topic.

use super::{RequestContext, Services};
use logd_base::access::{Operation, Resource};
use logd_cluster::Topic;
use logd_coordinator::{ClientAccess, ServiceSpec};

/// The settings of a private topic that may change. None of them can lose a record or limit the size of one.
const TUNABLE_SETTINGS: [&str; 8] = [
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "max.compaction.lag.ms",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "segment.bytes",
    "segment.ms",
];

impl Services {
    /// An internal topic is private unless its service says otherwise, so the records stay protected at a broker that
    /// does not run the service.
    pub(super) fn is_private(&self, topic: &Topic) -> bool {
        topic.internal && self.readable_spec(&topic.name).is_none()
    }

    pub(super) fn names_private_topic(&self, name: &str) -> bool {
        let view = self.cluster.view();
        view.topic(name).is_some_and(|topic| self.is_private(topic))
    }

    /// Deleting a private topic erases its service's state, so it needs a super user, also without ACLs.
    pub(super) fn may_delete_private(&self, context: &RequestContext, topic: &Topic) -> bool {
        let resource = Resource::topic(&topic.name);
        self.authorizer
            .authorize_super_user(context.requester(), Operation::Delete, resource)
    }

    /// Some settings of a private topic can stop its service, and a grant on all topics must not allow that.
    pub(super) fn may_configure(&self, context: &RequestContext, topic: &str) -> bool {
        self.allows_everything()
            || !self.names_private_topic(topic)
            || self.authorizer.authorize_super_user(
                context.requester(),
                Operation::AlterConfigs,
                Resource::topic(topic),
            )
    }

    /// The service whose topic has this name, if clients may create that topic for it.
    pub(super) fn readable_spec(&self, name: &str) -> Option<ServiceSpec> {
        let spec = self.coordinators.spec_of(name)?;
        matches!(spec.client_access, ClientAccess::Readable).then_some(spec)
    }
}

/// Checks a change to a private topic's settings. `replaces_all` resets the settings that are not named.
///
/// # Errors
/// A message for the client.
pub(super) fn check_settings<'a>(
    topic: &str,
    mut keys: impl Iterator<Item = &'a str>,
    replaces_all: bool,
) -> Result<(), String> {
    if replaces_all || !keys.all(|key| TUNABLE_SETTINGS.contains(&key)) {
        return Err(format!(
            "{topic} holds the state of a service. Only these settings can be changed, with IncrementalAlterConfigs: {}",
            TUNABLE_SETTINGS.join(", ")
        ));
    }
    Ok(())
}
