"""A user's permissions."""

from model.clients import permitted_topics
from model.deployment import USER
from model.operation import TOPIC_NAMES, operation, require
from model.system import System


@operation("acls", 3, topic=TOPIC_NAMES)
def grant(system: System, topic: str) -> None:
    require(system.setup.acls != "off" and topic not in system.model.grants)
    system.change_metadata("acl", "allow", f"User:{USER}", "--operation", "read", "--topic", topic)
    system.model.grants.add(topic)


@operation("acls", 4, topic=TOPIC_NAMES)
def revoke(system: System, topic: str) -> None:
    require(topic in system.model.grants)
    system.change_metadata("acl", "delete", "--principal", f"User:{USER}", "--topic", topic, "--yes")
    system.model.grants.remove(topic)
    system.cluster.wait("a revocation has no effect", lambda: all(topic not in permitted_topics(broker) for broker in system.cluster.running))
