"""Plain and transactional writes."""

from confluent_kafka import TopicPartition

from model.operation import BOOLEANS, GROUPS, PARTITIONS, TOPIC_NAMES, TRANSACTIONS, operation, require
from model.state import DAY_MS, Outcome, Record
from model.system import System

COUNTS, SIZES = (1, 5, 30), (10, 1000, 1000, 9000)
UNHEALTHY = 6  # logctl's exit code


def new_records(system: System, count: int, size: int, days_old: int = 0, transaction: str | None = None) -> list[Record]:
    """Values are unique and compressible. Some keys repeat often and others rarely, and some records are tombstones."""
    def record() -> Record:
        key = b"key-%d" % system.random.randrange(system.random.choice((4, 200)))
        value = system.random.randbytes(size // 2).hex().encode() if system.random.random() > 0.1 else None
        return Record(key, value, days_old * DAY_MS, transaction, Outcome.OPEN if transaction else Outcome.COMMITTED)
    return [record() for _ in range(count)]


@operation("core", 12, topic=TOPIC_NAMES, partition=PARTITIONS, count=COUNTS, size=SIZES, days_old=(0, 2))
def produce(system: System, topic: str, partition: int, count: int, size: int, days_old: int) -> None:
    system.clients.write(system.log(topic, partition), new_records(system, count, size, days_old))


@operation("core", 1)
def health(system: System) -> None:
    """The verdict follows the brokers' state, and every partition accepts a write."""
    cluster = system.cluster
    if cluster.stopped:
        cluster.wait("a stopped broker counts as healthy", lambda: cluster.try_logctl("cluster", "health").returncode == UNHEALTHY)
    else:
        cluster.wait_healthy()
    for log in system.model.logs():
        system.clients.write(log, new_records(system, 1, 10))


@operation("transactions", 7, id=TRANSACTIONS, topic=TOPIC_NAMES, partition=PARTITIONS, count=COUNTS, size=SIZES)
def produce_in_transaction(system: System, id: str, topic: str, partition: int, count: int, size: int) -> None:
    log = system.log(topic, partition)
    if id in system.model.open_transactions:
        require(id not in system.clients.outdated)
    else:
        require(system.cluster.can_use("__transaction_state"))
        system.clients.producer(id).begin_transaction()
        system.model.open_transactions.add(id)
    system.clients.write(log, new_records(system, count, size, transaction=id))


@operation("transactions", 8, id=TRANSACTIONS)
def commit(system: System, id: str) -> None:
    require(id in system.model.open_transactions)
    system.clients.producers[id].commit_transaction(system.cluster.deadline)
    system.model.end_transaction(id, Outcome.COMMITTED)


@operation("transactions", 6, id=TRANSACTIONS, by=("producer", "successor", "operator"))
def abort(system: System, id: str, by: str) -> None:
    require(id in system.model.open_transactions)
    if by == "producer":
        system.clients.producers[id].abort_transaction(system.cluster.deadline)
    elif by == "successor":
        del system.clients.producers[id]
        system.clients.producer(id)
    else:
        del system.clients.producers[id]
        system.cluster.logctl("txn", "abort", id, "--yes")
    system.model.end_transaction(id, Outcome.ABORTED)


@operation("transactions", 3, id=TRANSACTIONS, group=GROUPS, topic=TOPIC_NAMES, partition=PARTITIONS, commits=BOOLEANS)
def end_with_offset(system: System, id: str, group: str, topic: str, partition: int, commits: bool) -> None:
    log = system.log(topic, partition)
    require(id in system.model.open_transactions and system.clients_of(group) is system.clients)
    with system.clients.consumer(group) as consumer:
        offsets = [TopicPartition(topic, log.index, log.end)]
        system.clients.producers[id].send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), system.cluster.deadline)
    system.model.groups.add(group)
    if commits:
        commit(system, id)
        log.commit(group, log.end)
    else:
        abort(system, id, "producer")


@operation("transactions", 1)
def expire_transactional_ids(system: System) -> None:
    cluster, still_open, setting = system.cluster, system.model.open_transactions, "transactional.id.expiration.ms"
    unused = set(TRANSACTIONS).intersection(system.clients.producers) - still_open
    require(unused and cluster.is_upgraded)
    system.configure(setting, 200)
    cluster.wait("a lower expiration has no effect", lambda: {each["transactional_id"] for each in cluster.query("txn", "list")} == still_open)
    system.configure(setting, 7 * DAY_MS)
    system.clients.outdated |= unused
