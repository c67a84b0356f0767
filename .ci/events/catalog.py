"""The events. Each resumes the expired producers at the moment when it takes effect, and returns when it has verifiably happened."""

import functools
import pathlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from events import hosts
from events.admin import GROUP, TRANSACTION, Admin
from events.libraries import PLAIN, TRANSACTIONS, Library
from events.traffic import MAX_MESSAGE_BYTES
from events.trial import PARTITIONS, TOPIC_CONFIGS, Trial
from events.verdict import Cell
from harness.report import DEADLINE, until
from harness.syncs import slow_down

# Both systems allow a burst of ten seconds. One such record exceeds it for its producer, and two for their consumer.
QUOTAS = {"producer_byte_rate": 1024, "consumer_byte_rate": 2048}
THROTTLED_BYTES = 13_000
SLOW_SYNC_MS = 250
# Only their own timeouts free clients from a silent broker. librdkafka's is the longest, with 60 s.
SILENCE_SECONDS = 70
# kafkajs looks for a new coordinator only after six attempts of 5 s and a restart. With its random backoffs that takes up to 80 s.
COORDINATOR_SEARCH_SECONDS = 50


def nothing(trial: Trial) -> None:
    trial.traffic.resume(trial.paused)


def recreate_topics(trial: Trial) -> None:
    """The producers wait meanwhile, so that every acknowledged record can be looked up in one of the two topics."""
    trial.settle()
    trial.read_logs()
    trial.admin.delete_topics(list(trial.stored))
    trial.admin.create_topics(trial.assignment(trial.streams), TOPIC_CONFIGS)
    trial.traffic.resume(trial.streams)


def delete_other_topic(trial: Trial) -> None:
    trial.admin.delete_topics([trial.other_topic])
    trial.traffic.resume(trial.paused)


def add_partitions(trial: Trial) -> None:
    trial.admin.add_partitions({(stream.topic, PARTITIONS[stream.workload] + index): trial.replicas(index) for stream in trial.streams for index in (1, 0)})
    trial.traffic.resume(trial.paused)


def send_large_records(trial: Trial, size: int) -> None:
    with trial.traffic.sending:
        for stream in trial.streams:
            for producer in stream.producers:
                producer.next_size = size
    trial.traffic.resume(trial.streams)
    trial.traffic.rounds(1)


def send_too_large_records(trial: Trial) -> None:
    """Only the topic's limit refuses them. They are the first records of the new producers, and the first after the pause of the others."""
    send_large_records(trial, MAX_MESSAGE_BYTES * 3 // 2)


def transfer_leadership(trial: Trial) -> None:
    """The leader keeps half of its partitions."""
    trial.admin.reassign({at: [trial.follower, trial.leader, trial.coordinator] for at in trial.consumed_partitions() if at[1] % 3 == 0})
    trial.traffic.resume(trial.paused)


def restart_each_broker(trial: Trial) -> None:
    restart(trial, (trial.leader, trial.follower, trial.coordinator), restores_leaders=True)


def restart(trial: Trial, nodes: Sequence[int], restores_leaders: bool) -> None:
    for node in nodes:
        broker = trial.admin.brokers[node]
        trial.traffic.log(f"broker {node} stops")
        broker.stop()
        trial.admin.wait_for_leaders()
        if node == trial.leader:
            trial.traffic.resume(trial.paused)
        trial.traffic.rounds(1)
        trial.traffic.log(f"broker {node} starts")
        trial.admin.start_broker(broker, restores_leaders)
        trial.traffic.rounds(1)


def restart_beside_slow_disk(trial: Trial) -> None:
    """The slow broker is the second replica of half of the first broker's partitions. It stays up, because Kafka would take minutes to stop it."""
    slow = trial.admin.brokers[trial.follower]
    slow_down(slow, SLOW_SYNC_MS)
    trial.faults.callback(slow_down, slow, 0)
    restart(trial, (trial.leader, trial.coordinator), restores_leaders=False)  # logd keeps no leader on a slow disk


def hang_leader(trial: Trial) -> None:
    """Its kernel still accepts connections and acknowledges data."""
    broker = trial.admin.brokers[trial.leader]
    broker.pause()
    trial.admin.silent.add(trial.leader)
    trial.faults.callback(trial.admin.silent.clear)
    trial.faults.callback(broker.kill)
    trial.traffic.resume(trial.paused)
    trial.admin.wait_for_leaders()


def lose_leaders_host(trial: Trial) -> None:
    hosts.drop_packets(trial.admin.brokers[trial.leader])
    trial.faults.callback(hosts.pass_packets)
    hang_leader(trial)


def kill(trial: Trial, node: int) -> None:
    """The broker stays down until the cells are judged."""
    trial.admin.brokers[node].kill()
    trial.traffic.resume(trial.paused)
    trial.admin.wait_for_leaders()


def kill_leader(trial: Trial) -> None:
    states = trial.admin.partitions()
    assert all(states[at]["leader"] == replicas[0] for at, replicas in trial.consumed_partitions().items()), "a leader has moved before the event"
    kill(trial, trial.leader)


def kill_coordinator(trial: Trial) -> None:
    keys = [(GROUP, stream.group) for stream in trial.streams]
    keys += [(TRANSACTION, stream.producers[0].name) for stream in trial.streams if stream.workload == TRANSACTIONS]
    assert {trial.admin.coordinator(*key) for key in keys} == {trial.coordinator}, "a coordinator has moved before the event"
    kill(trial, trial.coordinator)


def reassign(trial: Trial) -> None:
    """A third of the partitions lose the replica that leads them. Then that broker copies them anew, and leads them again."""
    moved = {at: replicas for at, replicas in trial.consumed_partitions().items() if at[1] % 3 == 0}
    trial.admin.reassign({at: replicas[1:] for at, replicas in moved.items()})
    trial.traffic.resume(trial.paused)
    trial.traffic.rounds(1)
    trial.admin.reassign(moved)


def throttle(trial: Trial) -> None:
    trial.admin.set_default_quotas(QUOTAS)
    for index in range(PARTITIONS[PLAIN]):
        probe = functools.partial(trial.admin.throttles, (trial.other_topic, index), trial.replicas(index)[0], THROTTLED_BYTES)
        until(DEADLINE, "the quota throttles a producer", probe)
    send_large_records(trial, THROTTLED_BYTES)
    trial.traffic.rounds(2)
    trial.admin.set_default_quotas(QUOTAS, remove=True)


@dataclass(frozen=True)
class Event:
    name: str
    title: str
    happen: Callable[[Trial], None]
    elects: bool = False  # the topics' partitions get new leaders
    is_fault: bool = False
    extra_seconds: float = 0  # for the clients to finish

    def run(self, admin: Admin, libraries: Sequence[Library], logs: pathlib.Path, timeout: float) -> dict[str, Cell]:
        """`timeout` is how long the clients get to finish."""
        return Trial(admin, libraries, timeout + self.extra_seconds).run(self.happen, logs, new_producers_wait=self.happen is send_too_large_records)


EVENTS = {event.name: event for event in (
    Event("none", "No event", nothing),
    Event("other-deleted", "Another topic deleted", delete_other_topic),
    Event("recreated", "Recreated topic", recreate_topics),
    Event("partitions", "Added partitions", add_partitions),
    Event("too-large", "First record too large", send_too_large_records),
    Event("quota", "Quota", throttle),
    Event("transfer", "Leadership transfer", transfer_leadership, elects=True),
    Event("reassignment", "Reassignment", reassign, elects=True),
    Event("restart", "Rolling restart", restart_each_broker, elects=True),
    Event("slow-restart", "Rolling restart beside a slow disk", restart_beside_slow_disk, elects=True),
    Event("leader-hung", "Hung leader", hang_leader, elects=True, extra_seconds=SILENCE_SECONDS),
    Event("host-vanished", "Vanished host", lose_leaders_host, elects=True, extra_seconds=SILENCE_SECONDS),
    Event("leader-killed", "Killed leader", kill_leader, elects=True, is_fault=True),
    Event("coordinator-killed", "Killed coordinator", kill_coordinator, is_fault=True, extra_seconds=COORDINATOR_SEARCH_SECONDS),
)}
