"""Faults, moves and upgrades. Between steps at most one node of a cluster is down, and every partition must stay available."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor

from model.deployment import LEVEL_HOLD, Build, Deployment
from model.operation import BOOLEANS, NODES, PARTITIONS, TOPIC_NAMES, TRANSACTIONS, operation, require
from model.operations.records import commit, new_records
from model.state import DAY_MS, Pending
from model.system import System

SITES, SIGNALS = ("primary", "primary", "standby"), ("KILL", "KILL", "TERM")
INTERRUPTIONS = (*SIGNALS, "STOP")
FREEZE_SECONDS = 4


def prepare_for_loss(system: System, cluster: Deployment) -> None:
    require(len(cluster.brokers) > 1 and not cluster.stopped)
    require(cluster is not system.cluster or all(topic.replicas > 1 for topic in system.model.topics.values()))
    cluster.wait_healthy()


@operation("faults", 6, site=SITES, node=NODES, signal=SIGNALS)
def stop_broker(system: System, site: str, node: int, signal: str) -> None:
    cluster = system.site(site)
    require(site == "primary" or not cluster.witnesses)  # a link creates partitions at any time
    prepare_for_loss(system, cluster)
    cluster.shut_down([cluster.node(node)], signal)


@operation("faults", 4, site=SITES)
def start_broker(system: System, site: str) -> None:
    cluster = system.site(site)
    require(cluster.stopped)
    cluster.launch(cluster.stopped)


@operation("faults", 2, site=SITES, node=NODES)
def replace_disk(system: System, site: str, node: int) -> None:
    cluster = system.site(site)
    prepare_for_loss(system, cluster)
    cluster.node(node).kill()
    shutil.rmtree(cluster.node(node).data)
    cluster.launch(cluster.stopped)
    cluster.wait_healthy()


@operation("restarts", 4, site=SITES, signal=SIGNALS)
def restart_cluster(system: System, site: str, signal: str) -> None:
    cluster = system.site(site)
    cluster.shut_down(cluster.all_nodes, signal)
    cluster.launch(cluster.all_nodes)


def interrupt(cluster: Deployment, node: int, after_ms: int, signal: str) -> None:
    time.sleep(after_ms / 1000)
    if signal == "STOP" and cluster.node(node).alive():
        cluster.node(node).pause()
        time.sleep(FREEZE_SECONDS)
        cluster.node(node).resume()
    else:
        cluster.shut_down([cluster.node(node)], signal)
        cluster.launch(cluster.stopped)


@operation("restarts", 2, topic=TOPIC_NAMES, partition=PARTITIONS, node=NODES, after_ms=(1, 5, 20), signal=INTERRUPTIONS)
def kill_while_producing(system: System, topic: str, partition: int, node: int, after_ms: int, signal: str) -> None:
    log, cluster = system.log(topic, partition), system.cluster
    require(int(system.model.settings.get("producer.id.expiration.ms", DAY_MS)) == DAY_MS)  # an expired producer's retry is a duplicate
    with system.clients.writing(log, new_records(system, 100, 1000)):
        interrupt(cluster, node, after_ms, signal)


@operation("restarts", 3, id=TRANSACTIONS, node=NODES, after_ms=(0, 1, 5), signal=INTERRUPTIONS)
def kill_while_committing(system: System, id: str, node: int, after_ms: int, signal: str) -> None:
    require(id in system.model.open_transactions)
    with ThreadPoolExecutor() as pool:
        committing = pool.submit(commit, system, id)
        interrupt(system.cluster, node, after_ms, signal)
        committing.result()


@operation("moves", 4, topic=TOPIC_NAMES, partition=PARTITIONS, node=NODES, via_one=BOOLEANS, kill=(-1, -1, -1, *NODES))
def move_partition(system: System, topic: str, partition: int, node: int, via_one: bool, kill: int) -> None:
    """Going by way of a single replica creates new replicas even if every broker has one. `kill` is a node, or -1."""
    log, cluster, replicas = system.log(topic, partition), system.cluster, system.topic(topic).replicas
    require(len(cluster.brokers) > 1 and not cluster.stopped)
    cluster.wait_healthy()
    ids = list(cluster.broker_ids())
    target = [ids[(node + number) % len(ids)] for number in range(replicas)]
    for assignment in (target[-1:], target) if via_one else (target,):
        move = ["partition", "move", log, "--to", ",".join(map(str, assignment))]
        if kill >= 0:
            cluster.logctl(*move)
            interrupt(cluster, kill, 0, "KILL")
            cluster.wait_healthy()
        cluster.logctl(*move, "--watch")
    cluster.wait("a move has no effect", lambda: cluster.partitions()[topic][log.index]["replicas"] == target)


@operation("moves", 3, topic=TOPIC_NAMES, partition=PARTITIONS)
def transfer_leader(system: System, topic: str, partition: int) -> None:
    log, cluster = system.log(topic, partition), system.cluster
    require(system.topic(topic).replicas > 1 and not cluster.stopped)

    def transfer() -> None:
        state = cluster.partitions()[topic][log.index]
        if not (followers := [node for node in state["isr"] if node != state["leader"]]):
            raise Pending("no follower is in sync", log)
        cluster.logctl("partition", "transfer-leader", log, "--to", followers[0])

    cluster.eventually(transfer)


def roll(system: System, build: Build, count: int, signal: str) -> None:
    cluster = system.cluster
    nodes = [node for node, running in cluster.builds.items() if running != build][:count]
    require(nodes and not cluster.stopped)
    for node in nodes:
        cluster.wait_healthy()
        cluster.shut_down([node], signal)
        cluster.builds[node] = build
        cluster.launch([node])
    expect_level(system)


def expect_level(system: System) -> None:
    if system.cluster.is_upgraded and LEVEL_HOLD not in system.model.settings:
        system.cluster.level = system.environment.current.level
        system.cluster.wait_level()
        system.model.metadata_is_backed_up = False


@operation("upgrades", 8, nodes=(1, 4), signal=SIGNALS)
def upgrade(system: System, nodes: int, signal: str) -> None:
    roll(system, system.environment.current, nodes, signal)


def can_downgrade(system: System) -> bool:
    previous = system.environment.previous
    return previous is not None and system.setup.upgrade != "no" and system.cluster.level <= previous.level


@operation("upgrades", 2, nodes=(1, 4), signal=SIGNALS)
def downgrade(system: System, nodes: int, signal: str) -> None:
    previous = system.environment.previous
    require(can_downgrade(system))
    assert previous
    roll(system, previous, nodes, signal)
    system.model.metadata_is_backed_up = False


@operation("upgrades", 1)
def finalize_upgrade(system: System) -> None:
    require(LEVEL_HOLD in system.model.settings and system.cluster.is_upgraded and not system.cluster.stopped)
    system.configure(LEVEL_HOLD, None)
    expect_level(system)
