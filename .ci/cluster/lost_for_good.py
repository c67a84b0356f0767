"""Bad days that are more than a cluster is built for: majorities that are gone for good, and an operator who has the rest go on."""

import shutil

import faults
import recovery
from catalogue import scenario
from harness.report import DEADLINE, until
from workload import TOPIC


def lose(day, lost, third):
    """Two lose their disks for good, with what they have acknowledged without the third."""
    names = " and ".join(broker.name for broker in lost)
    day.note(f"SIGSTOP {third.name} for 4 s: {names} acknowledge what it lacks")
    third.pause()
    day.wait(4)
    for broker in lost:
        broker.kill()
        faults.wipe(broker)
    third.resume()
    day.note(f"kill -9 {names}, their disks are wiped; SIGCONT {third.name}")


def goes_on(day, lost, nodes):
    """An operator has what the lost brokers held go on without them; then they come back, empty."""
    day.workload.loss_accepted(recovery.by_force(day, nodes))
    until(DEADLINE, "what was recovered is led", lambda: all(p["leader"] for p in recovery.partitions(day)))
    day.wait(4)
    for broker in lost:
        day.restart(broker)
    day.cluster.wait_ready()
    day.logctl("cluster", "rebalance", "run")
    until(60, "every partition has three replicas again", lambda: recovery.whole_again(day), pause=0.5)
    day.note("every partition has three replicas again")
    day.wait(3)


@scenario(brokers=(3,), beside=2, patient=True)
def majority_lost_for_good(day):
    """Two brokers lose their disks for good; an operator has what is left go on, and what the third one lacked stays lost."""
    holders = day.cluster.holders(TOPIC)[0]
    third = day.chance.choice(holders)
    lost = [broker for broker in holders if broker is not third]
    nodes = recovery.node_ids(day, lost)
    lose(day, lost, third)
    day.workload.loss_begins()
    goes_on(day, lost, nodes)


@scenario(brokers=(3,), patient=True)
def metadata_lost_for_good(day):
    """Two of three brokers lose their disks for good, and the metadata its majority; an operator has all go on from the third."""
    third = day.chance.choice(day.brokers)
    lost = [broker for broker in day.brokers if broker is not third]
    nodes = recovery.node_ids(day, lost)
    lose(day, lost, third)
    third.kill()
    day.note(f"kill -9 {third.name}")
    day.workload.loss_begins()
    recovery.of_metadata(day, third)
    day.restart(third)
    until(DEADLINE, f"{third.name} is ready", third.ready, pause=0.2)
    goes_on(day, lost, nodes)


def move_to(day, broker):
    """The workload's topic has one replica, there; what others had of it is gone."""
    [node] = recovery.node_ids(day, [broker])
    topic, of_topic = day.topic_id(), lambda: [p for p in recovery.partitions(day) if p["topic"] == TOPIC]
    for partition in of_topic():
        day.logctl("partition", "move", f"{TOPIC}/{partition['partition']}", "--to", str(node))
    others = [other for other in day.brokers if other is not broker and other.alive()]
    until(60, "it has moved", lambda: all(p["voters"] == [node] and not p["moving_from"] for p in of_topic()), pause=0.5)
    until(60, "others let go", lambda: not [log for other in others for log in (other.data / "logs").glob(f"{topic}*")], pause=0.5)
    day.note(f"{TOPIC} is on {broker.name} alone")


@scenario(brokers=(3,), patient=True)
def metadata_from_before_a_move(day):
    """Metadata that was recovered knows nothing of a move: what is left of the older replicas, a majority, leads nothing."""
    stays, left, away = day.chance.sample(day.brokers, 3)
    day.note(f"kill -9 {away.name}")
    away.kill()
    move_to(day, stays)
    day.wait(4)
    for broker in (stays, left):
        broker.kill()
    # As a build leaves it that keeps no notes of what it let go.
    shutil.rmtree(left.data / "healing", ignore_errors=True)
    day.note(f"kill -9 {stays.name} and {left.name}, which forgets that it had the topic")
    recovery.of_metadata(day, away)
    for broker in (away, left):
        day.restart(broker)
    until(60, "both are ready", lambda: away.ready() and left.ready(), pause=0.2)
    day.wait(6)
    led = [f"{p['topic']}/{p['partition']}" for p in recovery.partitions(day) if p["topic"] == TOPIC and p["leader"]]
    assert not led, f"an older copy leads {led}"
    day.restart(stays)
    day.cluster.wait_ready()
    until(90, "every partition has three replicas again", lambda: recovery.whole_again(day), pause=0.5)
    day.note("every partition has three replicas again")
    day.wait(3)
