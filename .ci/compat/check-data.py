#!/usr/bin/env python3
"""Opens data directories of released builds with another build, and looks whether a stock client finds everything.

check-data.py LOGD [one|three [RELEASE]]    with logctl beside LOGD

One line a check; exit status 0, or 1 if anything is missing.
"""

import json
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

import access  # noqa: E402
import backups  # noqa: E402
import buckets  # noqa: E402
import failover  # noqa: E402
import kit  # noqa: E402
import members  # noqa: E402
import mirrors  # noqa: E402
import queues  # noqa: E402
import transactions  # noqa: E402
import znodes  # noqa: E402
from harness.namespaces import enter_private_network  # noqa: E402
from harness.process import stop_all  # noqa: E402
from harness.report import DEADLINE, until  # noqa: E402
from kit import check, tried  # noqa: E402

# Nothing is to expire while we look; a later build's own defaults would let it, too.
CALM = {
    "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "3600000",
    "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0",
}


def differences(expected, found):
    """Of two dictionaries. What is there besides is no fault."""
    return [f"{key} is {found.get(key)!r}, was {was!r}" for key, was in expected.items() if found.get(key) != was]


def compared(name, wrong, good, allowed):
    """A check of what was recorded: of its differences, those that exceptions name are none."""
    left = allowed.without(f"{name}: {line}" for line in wrong)
    excused = f", {len(wrong) - len(left)} allowed to differ" if len(left) < len(wrong) else ""
    check(name, "; ".join(line.removeprefix(f"{name}: ") for line in left), good + excused)


def topic(name, expected, has, allowed):
    wrong = []
    for number, was in expected["partitions"].items():
        now = dict(has["partitions"].get(number) or {})
        if "keys" in was and now and now["records"] < was["records"]:
            now["records"] = was["records"]  # compacted further
        wrong += [f"partition {number}: {line}" for line in differences(was, now)]
    if extra := has["partitions"].keys() - expected["partitions"].keys():
        wrong.append(f"new partitions {sorted(extra)}")
    if set(expected["configs"].items()) ^ set(has["configs"].items()):
        wrong.append(f"configurations are {has['configs']}, were {expected['configs']}")
    if has["id"] != expected["id"]:
        wrong.append(f"its id is {has['id']}, was {expected['id']}")
    parts = expected["partitions"].values()
    compared(f"topic {name}", wrong, f"{sum(part['records'] for part in parts)} records, {len(parts)} partitions", allowed)


def goes_on(admin, bootstrap, expected):
    """The data can be continued, too: new records and offsets follow those that were there."""
    from confluent_kafka import Consumer, Producer

    old = expected["idempotent"]
    leader = kit.leader_of(admin, old["topic"], old["partition"])
    again = (old["producer"], old["epoch"], old["sequence"], [old["value"].encode()], old["timestamp"])
    place = (old["topic"], old["partition"])
    answer, wrong = tried(lambda: kit.produce(leader, *place, *again))
    check("an idempotent producer's batch is known", wrong or ("" if answer == (0, old["offset"]) else f"code and offset are {answer}"),
          f"sent again it is still at {old['offset']}")
    gap = (old["producer"], old["epoch"], old["sequence"] + 9, [b"gap"], old["timestamp"])
    # For two seconds, a new leader answers a gap with the retriable NOT_ENOUGH_REPLICAS.
    answer, wrong = tried(lambda: kit.wait("a final answer", lambda: (got := kit.produce(leader, *place, *gap))[0] != 19 and got, 20))
    check("its next sequence is known", wrong or ("" if answer[0] == 45 else f"code and offset are {answer}"), "a gap is refused")

    def produce_and_read():
        end = expected["topics"]["last"]["partitions"]["0"]["end"]
        stored, read = [], []
        producer = Producer(kit.client_options(bootstrap, **{"enable.idempotence": True}))
        producer.produce("last", b"new", on_delivery=lambda error, record: stored.append((error and str(error), record.offset())))
        producer.flush(60)
        options = {"group.id": "new", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        consumer = Consumer(kit.client_options(bootstrap, **options))
        consumer.subscribe(["last"])
        deadline = time.monotonic() + 60
        while len(read) < end + 1 and time.monotonic() < deadline:
            record = consumer.poll(1)
            if record is not None and record.error() is None:
                read.append(record.offset())
        consumer.commit(asynchronous=False)
        consumer.close()
        committed = kit.group_found(admin, "new")["offsets"].get("last/0")
        good = stored == [(None, end)] and read == list(range(end + 1)) and committed == [end + 1, ""]
        return "" if good else f"stored {stored}, behind {end}; read {len(read)} records; committed {committed}"

    found, wrong = tried(produce_and_read)
    check("a new record goes behind the last, a new group reads it", wrong or found, "and its offset is kept")


def compare(brokers, expected, allowed):
    bootstrap, nodes = ",".join(broker.bootstrap for broker in brokers), len(brokers)
    admin = kit.admin_of(bootstrap)
    topics, wrong = tried(lambda: kit.topics_of(admin))
    if wrong:
        return check("topics", wrong)
    cluster_id = admin.list_topics(timeout=30).cluster_id
    check("cluster id", "" if cluster_id == expected["cluster_id"] else f"is {cluster_id}, was {expected['cluster_id']}", cluster_id)
    gone, known = expected["gone"], {*expected["topics"], *expected.get("transactions", {}).get("open", ())}
    check("deleted topics stay away", ", ".join(set(topics) - known), ", ".join(gone["topics"]))
    for name, was in expected["topics"].items():
        if name not in topics:
            check(f"topic {name}", "is not there")
            continue
        look = lambda: {"id": kit.ids_of(admin, [name])[name]} | kit.topic_found(bootstrap, admin, name, topics[name])  # noqa: E731
        has, wrong = tried(look)
        check(f"topic {name}", wrong) if wrong else topic(name, was, has, allowed)
    groups, wrong = tried(lambda: kit.groups_of(admin))
    check("deleted groups stay away", wrong or ", ".join(set(groups) & set(gone["groups"])), ", ".join(gone["groups"]))
    for name, was in expected["groups"].items():
        has, wrong = tried(lambda: kit.group_found(admin, name))
        differs = [wrong] if wrong else differences(was, has)
        compared(f"group {name}", differs, f"{len(was['offsets'])} offsets, {len(was['static_members'])} static members", allowed)
    settings, wrong = tried(lambda: kit.settings_found(admin, range(1, nodes + 1)))
    for where, was in expected["settings"].items():
        differs = [wrong] if wrong else differences(was, settings.get(where, {}))
        compared(f"settings of {'all brokers' if where == 'cluster' else f'broker {where}'}", differs, ", ".join(was), allowed)
    for part, target in ((access, bootstrap), (transactions, bootstrap), (members, bootstrap), (znodes, brokers), (buckets, brokers),
                         (queues, bootstrap), (mirrors, brokers), (backups, brokers)):
        if part.__name__ in expected:  # a recording has the parts that its release had
            part.compare(target, expected[part.__name__])
    goes_on(admin, bootstrap, expected)
    if failover.TOPIC in expected["topics"]:  # last, because it kills brokers
        failover.compare(brokers, expected["topics"][failover.TOPIC]["partitions"]["0"])
    for line in allowed.unmet():
        check("exceptions", line)


def wait_for_leaders(brokers: list[kit.ReleaseBroker]) -> None:
    """A ready broker's partitions may still be electing, and librdkafka's offset queries report those as unknown without a retry."""
    def leaderless(broker: kit.ReleaseBroker) -> list[str]:
        with kit.connect(broker.bootstrap) as connection:
            topics = connection.metadata(None)["topics"]
        return [f"{name}/{each['index']}" for name, found in topics.items() for each in found["partitions"] if each["leader"] < 0]

    until(DEADLINE, lambda: f"leaders for {list(map(leaderless, brokers))}", lambda: not any(map(leaderless, brokers)))


def open_and_compare(logd, archive):
    failed_before = kit.failures
    recording = archive.name.replace("data-", "expect-").replace(".tar.xz", ".json")
    expected, allowed = json.loads((kit.HERE / recording).read_text()), kit.Exceptions(recording)
    with tempfile.TemporaryDirectory(prefix="logd-compat-") as folder:
        manifest = kit.unpack(archive, folder)
        env = CALM | manifest.get("env", {})
        if "backups" in expected:
            backups.restore(logd, Path(folder), env, expected)
            env |= backups.settings(Path(folder) / backups.BUCKET) | mirrors.settings(Path(folder) / mirrors.LINKS)
        brokers = [kit.ReleaseBroker(logd, Path(folder) / b["folder"], b["rpc"], manifest["seeds"], env) for b in manifest["brokers"]]
        if "s3_key_file" in manifest:
            brokers = [broker.with_services(Path(folder) / manifest["s3_key_file"]) for broker in brokers]
        try:
            for broker in brokers:
                broker.start()
            ready, wrong = tried(lambda: [broker.wait_ready() for broker in brokers])
            check("it opens", wrong, f"{len(brokers)} of {len(brokers)} brokers are ready")
            if ready:
                check("every partition has a leader", tried(lambda: wait_for_leaders(brokers))[1], "on every broker")
                compare(brokers, expected, allowed)
        finally:
            codes = stop_all(brokers)
        if ready:
            check("it stops in order", "" if set(codes) == {0} else f"exit status {codes}")
        for broker in brokers if kit.failures > failed_before else ():
            for line in broker.complaints():
                print(f"     {broker.data.name}: {line}")


def main():
    if len(sys.argv) not in (2, 3, 4) or sys.argv[2:3] not in ([], ["one"], ["three"]):
        sys.exit(__doc__)
    logd = Path(sys.argv[1]).resolve()
    which, release = [*sys.argv[2:], "*", "*"][:2]
    archives = sorted(kit.HERE.glob(f"data-{release}-{which}.tar.xz"))
    if len(archives) == 1:
        enter_private_network()  # the data names its brokers' ports
        print(f"== {archives[0].name}")
        open_and_compare(logd, archives[0])
        sys.exit(1 if kit.failures else 0)
    if not archives:
        sys.exit(f"there is no data-{release}-{which}.tar.xz")
    names = [archive.name.removesuffix(".tar.xz").split("-") for archive in archives]
    failed = kit.run_each([str(logd), size, release] for _, release, size in names)
    print(f"{failed} recordings failed" if failed else "everything is there")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
