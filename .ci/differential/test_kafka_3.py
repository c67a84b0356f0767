"""The request versions that Kafka 4 removed: the same bytes go to Kafka 3.9 and to logd, and the responses must be equal."""

import contextlib
import struct
import time

import pytest

from harness.report import DEADLINE, until
from harness.wire import Connection, array, batch, string
from migration.clusters import FAST_LOGD, ClusterClient, Target
from zookeeper.kafka_failover import KafkaBroker
from zookeeper.servers import ZooKeeper

ANY, TOPIC, READ, ALLOW, PREFIXED = 1, 2, 3, 3, 4

# A layout is a tuple of fields: a format character of struct, "s" for a string, or a list with the layout of an array's elements.
# Fields that begin with "-" are read but not compared: error messages, and what the README lists.
ACL = ("s", "s", "b", "b")
LAYOUTS = {
    ("ListOffsets", 0): (["s", ["i", "h", ["q"]]],),
    ("OffsetCommit", 1): (["s", ["i", "h"]],),
    ("OffsetFetch", 1): (["s", ["i", "q", "s", "h"]],),
    ("CreateTopics", 0): (["s", "h"],),
    ("CreateTopics", 1): (["s", "h", "-s"],),
    ("DeleteTopics", 0): (["s", "h"],),
    ("DescribeAcls", 0): ("i", "h", "-s", ["b", "s", [*ACL]]),
    ("DescribeAcls", 1): ("i", "h", "-s", ["b", "s", "b", [*ACL]]),
    ("CreateAcls", 0): ("i", ["h", "-s"]),
    ("CreateAcls", 1): ("i", ["h", "-s"]),
    ("DeleteAcls", 0): ("i", ["h", "-s", ["h", "-s", "b", "s", *ACL]]),
    ("DescribeConfigs", 0): ("i", ["h", "-s", "b", "s", ["s", "s", "b", "b", "b"]]),
    ("AlterReplicaLogDirs", 0): ("i", ["s", ["i", "h"]]),
    ("DescribeLogDirs", 0): ("i", ["h", "-s", ["s", ["i", "-q", "q", "b"]]]),
}
KEYS = {"ListOffsets": 2, "OffsetCommit": 8, "OffsetFetch": 9, "CreateTopics": 19, "DeleteTopics": 20, "DescribeAcls": 29, "CreateAcls": 30,
        "DeleteAcls": 31, "DescribeConfigs": 32, "AlterReplicaLogDirs": 34, "DescribeLogDirs": 35}


def decode(reader, layout):
    """Arrays are sorted, because Kafka's order is that of its hash tables."""
    def field(kind):
        if isinstance(kind, list):
            return sorted(reader.array(lambda: decode(reader, kind)), key=repr)
        return reader.string() if kind.endswith("s") else reader.number(kind[-1])
    values = [(kind, field(kind)) for kind in layout]
    return [value for kind, value in values if kind[0] != "-"]


def call(cluster, api, version, body):
    with Connection(cluster.ports()[0], DEADLINE) as connection:
        reader = connection.call_raw(KEYS[api], version, body)
    response = decode(reader, LAYOUTS[api, version])
    assert not reader.rest(), f"{api} {version} has more fields on {cluster.brokers[0].kind}"
    return response


@pytest.fixture(scope="module")
def clusters(options):
    with contextlib.ExitStack() as cleanup:
        zookeeper = ZooKeeper(options.scratch)
        kafka = KafkaBroker(options.scratch, 1, {"zookeeper.connect": zookeeper.bootstrap, "offsets.topic.replication.factor": "1",
                                                 "super.users": "User:ANONYMOUS"})
        for server in (zookeeper, kafka):
            cleanup.callback(server.kill)
            server.start()
        settings = FAST_LOGD | {"LOGD_AUTH__ACLS": "on", "LOGD_AUTH__SUPER_USERS": "User:ANONYMOUS"}
        both = ClusterClient(kafka), Target(options, cleanup, kafka.bootstrap, size=1, settings=settings)
        for cluster in both:
            cluster.create("t", 2, {"segment.ms": 5_000_000})
            with Connection(cluster.ports()[0], DEADLINE) as connection:
                assert connection.produce("t", batch([b"a", b"b", b"c"], timestamp=int(time.time() * 1000))) == (0, 0)
        yield both


@pytest.fixture
def same(clusters):
    """Sends a request to both systems, and returns their common response."""
    def compare(api, version, body):
        kafka, logd = (call(cluster, api, version, body) for cluster in clusters)
        assert logd == kafka, f"{api} {version}"
        return logd
    return compare


def partitions(topic, *entries):
    return array([string(topic) + array(entries)])


def test_only_versions_with_old_records_or_zookeeper_are_missing(clusters):
    def ranges(cluster):
        with Connection(cluster.ports()[0], DEADLINE) as connection:
            return connection.api_versions()[1]
    kafka, logd = map(ranges, clusters)
    oldest = {key: (kafka[key][0], low) for key, (low, _) in logd.items() if key in kafka and low > kafka[key][0]}
    # Fetch, OffsetCommit and OffsetFetch; and OffsetForLeaderEpoch and WriteTxnMarkers, whose old versions only brokers sent.
    assert oldest == {1: (0, 4), 8: (0, 1), 9: (0, 1), 23: (0, 2), 27: (0, 1)}


def test_list_offsets(same):
    def listed(topic, *wanted):
        return same("ListOffsets", 0, struct.pack(">i", -1) + partitions(topic, *(struct.pack(">iqi", *each, 1) for each in wanted)))
    tomorrow = int(time.time() + 86_400) * 1000
    for timestamp, offset in ((-2, 0), (-1, 3), (tomorrow, 3)):
        assert listed("t", (0, timestamp), (1, timestamp), (9, timestamp)) == [[["t", [[0, 0, [[offset]]], [1, 0, [[0]]], [9, 3, []]]]]]
    listed("t", (0, -2), (0, -1))
    listed("missing", (0, -1))


def test_offset_commit(clusters, same):
    for cluster in clusters:
        with Connection(cluster.ports()[0], DEADLINE) as connection:
            until(DEADLINE, "the coordinator is loaded", lambda: connection.commit_offset("g", "t", 0) == 0)  # noqa: B023
    for offset, timestamp, note in ((1, -1, None), (2, int(time.time() * 1000), "note"), (3, -1, "x" * 5000)):
        entries = [struct.pack(">iqq", index, offset, timestamp) + string(note) for index in (0, 9)]
        same("OffsetCommit", 1, string("g") + struct.pack(">i", -1) + string("") + partitions("t", *entries))
        stored = same("OffsetFetch", 1, string("g") + partitions("t", struct.pack(">i", 0)))
    assert stored == [[["t", [[0, 2, "note", 0]]]]]
    same("OffsetCommit", 1, string("g") + struct.pack(">i", 5) + string("nobody") + partitions("t", struct.pack(">iqq", 0, 1, -1) + string("")))


@pytest.mark.parametrize("version", [0, 1])
def test_create_and_delete_topics(same, version):
    def topic(name, count=1, replicas=1, assigned=(), **configs):
        assignments = [struct.pack(">i", index) + array([struct.pack(">i", node)]) for index, node in enumerate(assigned)]
        settings = [string(key.replace("_", ".")) + string(value) for key, value in configs.items()]
        return string(f"{name}-{version}") + struct.pack(">ih", count, replicas) + array(assignments) + array(settings)

    def create(topics, validate_only=False):
        [results] = same("CreateTopics", version, array(topics) + struct.pack(">i", 30_000) + bytes([validate_only] * version))
        return {name.removesuffix(f"-{version}") for name, code in results if code == 0}
    topics = [topic("plain", 2), topic("assigned", -1, -1, [1, 1]), topic("wide", replicas=2), topic("none", 0), topic("bad name"),
              topic("unknown", colour="blue"), topic("format", message_format_version="many"),
              topic("old", message_format_version="2.8", message_downconversion_enable="false", message_timestamp_difference_max_ms="1000")]
    if version:
        assert create(topics, validate_only=True) == {"plain", "assigned", "old"}
    assert create(topics) == {"plain", "assigned", "old"}
    assert create(topics[:1]) == set()
    deleted = same("DeleteTopics", 0, array([string(f"plain-{version}"), string("missing")]) + struct.pack(">i", 30_000))
    assert deleted == [[["missing", 3], [f"plain-{version}", 0]]]


def test_describe_configs(clusters):
    keys = array([string("cleanup.policy"), string("segment.ms")])
    body = array([bytes([TOPIC]) + string(name) + keys for name in ("t", "missing")])
    kafka, logd = (call(cluster, "DescribeConfigs", 0, body) for cluster in clusters)
    defaults = [[config.pop(3) for config in response[1][0][3]] for response in (kafka, logd)]
    assert logd == kafka
    assert defaults == [[0, 0], [1, 0]], "Kafka 3.9 leaves is_default unset"


def test_acls(same):
    rule = string("User:ann") + string("*") + bytes([READ, ALLOW])
    anything = string(None) * 2 + bytes([ANY, ANY])
    everything = bytes([ANY]) + string(None) + anything
    assert same("CreateAcls", 1, array([bytes([TOPIC]) + string("shop") + bytes([PREFIXED]) + rule])) == [0, [[0]]]
    assert same("CreateAcls", 0, array([bytes([TOPIC]) + string(name) + rule for name in ("shop", "*")])) == [0, [[0], [0]]]
    assert len(same("DescribeAcls", 0, everything)[2]) == 2
    assert len(same("DescribeAcls", 0, bytes([TOPIC]) + string("shop") + anything)[2]) == 1
    assert len(same("DeleteAcls", 0, array([everything]))[1][0][1]) == 2
    left = same("DescribeAcls", 1, bytes([ANY]) + string(None) + bytes([ANY]) + anything)
    assert [resource[:3] for resource in left[2]] == [[TOPIC, "shop", PREFIXED]]


def test_log_dirs(same):
    wanted = partitions("t", struct.pack(">i", 0), struct.pack(">i", 1))
    assert same("DescribeLogDirs", 0, wanted) == [0, [[0, [["t", [[0, 0, 0], [1, 0, 0]]]]]]]
    same("AlterReplicaLogDirs", 0, array([string("/elsewhere") + wanted]))


def test_mirror_check_names_what_old_clients_lose(clusters):
    printed = clusters[1].mirror("check", "--topics", "nothing")
    assert all(words in printed for words in ("Fetch 0-3", "DeprecatedRequestsPerSec", "__consumer_offsets")), printed
