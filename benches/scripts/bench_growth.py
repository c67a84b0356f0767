"""A broker's CPU time for one change or heartbeat, at two sizes of which one is ten times the other.

Each row starts a new broker for each size. A figure is the median of its rounds. Exits with 1 if a ratio of --logd exceeds the limit.
"""

import argparse
import contextlib
import http.client
import json
import os
import shutil
import statistics
import struct
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial

from harness import driver
from harness.broker import Logd
from harness.report import DEADLINE, until
from harness.wire import CREATE_TOPICS, DELETE_TOPICS, Connection, array, compact, string
from schemas.servers import LISTEN, Endpoint, registry_settings

JOIN_GROUP, HEARTBEAT, SYNC_GROUP = 11, 12, 14
CREATE_ACLS, DELETE_ACLS, ALTER_CLIENT_QUOTAS, ALTER_USER_SCRAM_CREDENTIALS = 30, 31, 49, 51

RATIO_MAX = 1.5
ROUNDS = 5
# The items of one round.
CHANGES, VALIDATIONS, DELETIONS, HEARTBEATS, REGISTRATIONS = 100, 10_000, 40, 4_000, 20
ENTRIES_PER_REQUEST = 5_000
COMMIT_CONNECTIONS, JOINS_PER_CONNECTION = 16, 100
# A broker is idle once it uses less than this share of a core for one window.
IDLE_SHARE, IDLE_WINDOW_SECONDS, IDLE_WINDOWS_MAX = 0.2, 0.05, 100

ACL_SETTINGS = {"LOGD_AUTH__ACLS": "on", "LOGD_AUTH__SUPER_USERS": "User:ANONYMOUS"}
# Each new member extends the initial delay, so all of them join the first generation.
JOIN_SETTINGS = {"LOGD_LIMITS__REQUESTS_IN_FLIGHT": str(JOINS_PER_CONNECTION), "LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "1000"}

# For each operation, the microseconds per item of each round.
Costs = dict[str, list[float]]


def cpu_nanoseconds(broker: Logd) -> int:
    """The run time of /proc/PID/task/*/schedstat, including the threads that have exited, such as those of a checkpoint."""
    assert broker.process
    return time.clock_gettime_ns(~broker.process.pid << 3 | 2)  # the ID that clock_getcpuclockid(3) returns


def wait_idle(broker: Logd) -> int:
    """Returns the broker's CPU time at that point."""
    used = cpu_nanoseconds(broker)
    for _ in range(IDLE_WINDOWS_MAX):
        time.sleep(IDLE_WINDOW_SECONDS)
        before, used = used, cpu_nanoseconds(broker)
        if used - before < IDLE_SHARE * IDLE_WINDOW_SECONDS * 1e9:
            break
    return used


@contextlib.contextmanager
def measured(broker: Logd, costs: list[float], items: int) -> Iterator[None]:
    """Appends the microseconds per item. They include the work that follows the responses, such as removing a deleted topic's files."""
    before = wait_idle(broker)
    yield
    costs.append((wait_idle(broker) - before) / items / 1000)


def chunks(numbers: range, length: int) -> list[range]:
    return [numbers[first:first + length] for first in range(0, len(numbers), length)]


def assert_no_error(request: str, results: Sequence[tuple[object, ...]], count: int) -> None:
    """Each result begins with its error code."""
    failed = [result for result in results if result[0] != 0]
    assert len(results) == count and not failed, f"{request} has {len(results)} of {count} results, and {len(failed)} errors: {failed[:1]}"


def compact_array(items: list[bytes]) -> bytes:
    length, prefix = len(items) + 1, bytearray()
    while length > 0x7F:
        prefix.append(length & 0x7F | 0x80)
        length >>= 7
    prefix.append(length)
    return bytes(prefix) + b"".join(items)


def add_users(connection: Connection, numbers: range) -> None:
    """AlterUserScramCredentials v0 is flexible, so the headers and all structures end with an empty list of tagged fields."""
    names, no_tags = [compact(f"service-{number:05}") for number in numbers], b"\0"
    sha_512_credential = struct.pack(">bi", 2, 4096) + compact(bytes(16)) + compact(bytes(64))
    upsertions = compact_array([name + sha_512_credential + no_tags for name in names])
    response = connection.call_raw(ALTER_USER_SCRAM_CREDENTIALS, 0, no_tags + compact_array([]) + upsertions + no_tags)
    response.unpack("bi")  # the header's tagged fields, and the throttle time
    results, no_error = response.rest(), struct.pack(">hb", 0, 0)
    assert results == compact_array([name + no_error + no_tags for name in names]) + no_tags, f"AlterUserScramCredentials failed: {results[:200]!r}"


def add_quotas(connection: Connection, numbers: range) -> None:
    limit = array([string("producer_byte_rate") + struct.pack(">d?", 1e6, False)])
    entries = [array([string("user") + string(f"service-{number:05}")]) + limit for number in numbers]
    r = connection.call_raw(ALTER_CLIENT_QUOTAS, 0, array(entries) + struct.pack(">?", False))
    r.number("i")
    assert_no_error("AlterClientQuotas", r.array(lambda: (r.number("h"), r.string(), r.array(lambda: (r.string(), r.string())))), len(numbers))


def acl(number: int) -> bytes:
    """Allows a user to read a topic. In version 1, a creation and the filter that matches it have the same bytes."""
    topic, literal, read, allow = b"\2", b"\3", b"\3", b"\3"
    return b"".join([topic, string(f"team-{number:05}.orders"), literal, string(f"User:service-{number:05}"), string("*"), read, allow])


def add_acls(connection: Connection, numbers: range) -> None:
    r = connection.call_raw(CREATE_ACLS, 1, array([acl(number) for number in numbers]))
    r.number("i")
    assert_no_error("CreateAcls", r.array(lambda: (r.number("h"), r.string())), len(numbers))


def delete_acls(connection: Connection, numbers: range) -> None:
    r = connection.call_raw(DELETE_ACLS, 1, array([acl(number) for number in numbers]))
    r.number("i")

    def matching_acl() -> tuple[object, ...]:
        return r.number("h"), r.string(), r.number("b"), r.string(), r.number("b"), r.string(), r.string(), r.unpack("bb")

    filters = r.array(lambda: (r.number("h"), r.string(), r.array(matching_acl)))
    assert_no_error("DeleteAcls", filters, len(numbers))
    assert_no_error("DeleteAcls", [deleted for _, _, matches in filters for deleted in matches], len(numbers))


def create_topics(connection: Connection, names: list[str], validate_only: bool = False) -> None:
    topics = [string(name) + struct.pack(">ih", 1, 1) + array([]) + array([]) for name in names]
    r = connection.call_raw(CREATE_TOPICS, 2, array(topics) + struct.pack(">i?", DEADLINE * 1000, validate_only))
    r.number("i")
    results = r.array(lambda: (r.string(), r.number("h"), r.string()))
    assert_no_error("CreateTopics", [(code, name, message) for name, code, message in results], len(names))


def delete_topics(connection: Connection, names: list[str]) -> None:
    r = connection.call_raw(DELETE_TOPICS, 1, array([string(name) for name in names]) + struct.pack(">i", DEADLINE * 1000))
    r.number("i")
    assert_no_error("DeleteTopics", [(code, name) for name, code in r.array(lambda: (r.string(), r.number("h")))], len(names))


def commit_offset(connection: Connection, group: str) -> None:
    """Retries until the group's coordinator has loaded."""
    until(DEADLINE, f"{group} commits an offset", lambda: connection.commit_offset(group, "orders", 0) == 0)


def form_group(broker: Logd, connection: Connection, group: str, size: int) -> list[bytes]:
    """Returns a Heartbeat request for each member of a stable group."""
    subscription = struct.pack(">h", 0) + array([string("orders")]) + struct.pack(">i", -1)
    protocols = array([string("range") + struct.pack(">i", len(subscription)) + subscription])
    join = string(group) + struct.pack(">ii", 5 * DEADLINE * 1000, DEADLINE * 1000) + string("") + string("consumer") + protocols
    members: dict[str, bytes] = {}
    leaders: set[tuple[int, str]] = set()
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(Connection(broker.port, DEADLINE)) for _ in range(size // JOINS_PER_CONNECTION)]
        waiting = [(each, each.request(JOIN_GROUP, 2, join)) for each in connections for _ in range(JOINS_PER_CONNECTION)]
        for each, correlation in waiting:
            r = each.answer(correlation)
            _throttle_ms, code, generation = r.unpack("ihi")
            assert code == 0, f"JoinGroup failed with error {code}"
            _protocol, leader, member = r.string(), r.string(), r.string()
            members[member] = string(group) + struct.pack(">i", generation) + string(member)
            leaders.add((generation, leader))
    assert len(leaders) == 1 and len(members) == size, f"{len(members)} members have joined {len(leaders)} generations"
    # The other members would wait for the leader's assignment, which is empty.
    for request in [members[leaders.pop()[1]], *members.values()]:
        _throttle_ms, code = connection.call_raw(SYNC_GROUP, 1, request + array([])).unpack("ih")
        assert code == 0, f"SyncGroup failed with error {code}"
    return list(members.values())


def register_schema(connection: http.client.HTTPConnection, number: int) -> None:
    """It has about 1 KB, and is compatible with the one before it."""
    fields = [{"name": f"field_{number + index:06}", "type": ["null", "string"], "default": None} for index in range(15)]
    body = json.dumps({"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})}).encode()
    connection.request("POST", "/subjects/orders-value/versions", body)
    response = json.loads(connection.getresponse().read())
    assert response.get("id") == number + 1, f"registration {number} failed: {response}"


def measure_additions(operation: str, add: Callable[[Connection, range], None], broker: Logd, connection: Connection, size: int) -> Costs:
    """The last round ends at `size`, because the large size is also the broker's limit."""
    first = size - ROUNDS * CHANGES
    for numbers in chunks(range(first), ENTRIES_PER_REQUEST):
        add(connection, numbers)
    costs: list[float] = []
    for numbers in chunks(range(first, size), CHANGES):
        with measured(broker, costs, CHANGES):
            for single in chunks(numbers, 1):
                add(connection, single)
    return {operation: costs}


def measure_acl_deletion(broker: Logd, connection: Connection, size: int) -> Costs:
    for numbers in chunks(range(size), ENTRIES_PER_REQUEST):
        add_acls(connection, numbers)
    costs: list[float] = []
    for first in range(ROUNDS):
        tenth = range(first, size, 10)
        with measured(broker, costs, len(tenth)):
            delete_acls(connection, tenth)
        add_acls(connection, tenth)
    return {"Deleting a tenth of the ACLs": costs}


def measure_topics(broker: Logd, connection: Connection, size: int) -> Costs:
    """One request creates all topics, and one deletes them. In between, as many others are validated. The large size has one round."""
    costs: Costs = {"Creating topics": [], "Validating topics": [], "Deleting topics": []}
    creations, validations, deletions = costs.values()
    for number in range(max(1, 1_500 // size)):
        names, others = ([f"{prefix}-{number}.{index}" for index in range(size)] for prefix in ("orders", "payments"))
        with measured(broker, creations, size):
            create_topics(connection, names)
        with measured(broker, validations, VALIDATIONS):
            for _ in range(VALIDATIONS // size):
                create_topics(connection, others, validate_only=True)
        with measured(broker, deletions, size):
            delete_topics(connection, names)
    return costs


def measure_deletion_beside_groups(broker: Logd, connection: Connection, size: int) -> Costs:
    """The groups have offsets of a topic that stays."""
    def commit_every_nth(first: int) -> None:
        with Connection(broker.port, DEADLINE) as own:
            for number in range(first, size, COMMIT_CONNECTIONS):
                commit_offset(own, f"group-{number}")

    create_topics(connection, ["orders"])
    commit_offset(connection, "group-0")
    with ThreadPoolExecutor(COMMIT_CONNECTIONS) as pool:
        list(pool.map(commit_every_nth, range(COMMIT_CONNECTIONS)))
    costs: list[float] = []
    for number in range(ROUNDS):
        names = [f"unused-{number}-{index}" for index in range(DELETIONS)]
        create_topics(connection, names)
        with measured(broker, costs, DELETIONS):
            for name in names:
                delete_topics(connection, [name])
    return {"Deleting a topic beside groups": costs}


def measure_heartbeats(broker: Logd, connection: Connection, size: int) -> Costs:
    create_topics(connection, ["orders"])
    commit_offset(connection, "readers")
    requests = form_group(broker, connection, "readers", size)
    costs: list[float] = []
    for _ in range(ROUNDS):
        with measured(broker, costs, HEARTBEATS):
            for number in range(HEARTBEATS):
                _throttle_ms, code = connection.call_raw(HEARTBEAT, 1, requests[number % size]).unpack("ih")
                assert code == 0, f"Heartbeat failed with error {code}"
    return {"A classic group's heartbeat": costs}


def measure_registrations(broker: Logd, _connection: Connection, size: int) -> Costs:
    """All versions belong to one subject. The middle round passes `size`."""
    Endpoint(broker).wait_serving()
    first = size - ROUNDS * REGISTRATIONS // 2
    costs: list[float] = []
    with contextlib.closing(http.client.HTTPConnection(broker.settings[LISTEN], timeout=DEADLINE)) as registry:
        for number in range(first):
            register_schema(registry, number)
        for numbers in chunks(range(first, first + ROUNDS * REGISTRATIONS), REGISTRATIONS):
            with measured(broker, costs, REGISTRATIONS):
                for number in numbers:
                    register_schema(registry, number)
    return {"One more schema version": costs}


@dataclass(frozen=True)
class Row:
    small_size: int
    measure: Callable[[Logd, Connection, int], Costs]
    settings: dict[str, str] = field(default_factory=dict)
    needs_registry: bool = False

    @property
    def sizes(self) -> tuple[int, int]:
        return self.small_size, 10 * self.small_size


ROWS = {
    "users": Row(5_000, partial(measure_additions, "One more user", add_users), ACL_SETTINGS),
    "quotas": Row(5_000, partial(measure_additions, "One more quota", add_quotas), ACL_SETTINGS),
    "acls": Row(5_000, partial(measure_additions, "One more ACL", add_acls), ACL_SETTINGS),
    "acl-deletion": Row(5_000, measure_acl_deletion, ACL_SETTINGS),
    "topics": Row(500, measure_topics),
    "groups": Row(1_000, measure_deletion_beside_groups),
    "heartbeats": Row(400, measure_heartbeats, JOIN_SETTINGS),
    "schemas": Row(300, measure_registrations, needs_registry=True),
}


def run(options: argparse.Namespace, binary: str, row: Row, size: int) -> dict[str, float]:
    broker = Logd(binary, options.scratch, row.settings | (registry_settings() if row.needs_registry else {}))
    try:
        broker.start()
        with Connection(broker.port, 5 * DEADLINE) as connection:
            return {operation: statistics.median(costs) for operation, costs in row.measure(broker, connection, size).items()}
    finally:
        broker.discard()


def print_cells(cells: Sequence[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def main() -> None:
    command_line = driver.parser(__doc__)
    command_line.add_argument("--baseline", type=os.path.abspath, help="another logd binary, which is measured in the same run")
    command_line.add_argument("--only", nargs="+", choices=list(ROWS), default=list(ROWS), metavar="ROW", help=f"default: all of {', '.join(ROWS)}")
    options = driver.parse(command_line)
    binaries = [options.logd, *([options.baseline] if options.baseline else [])]
    headings = ["CPU time per item", "Sizes", "Small, µs", "Large, µs", "Ratio"]
    headings += ["Baseline: small, µs", "Large, µs", "Ratio"] if options.baseline else []
    print_cells(headings)
    print("|---" * len(headings) + "|")
    exceeded: list[str] = []
    for name in options.only:
        row = ROWS[name]
        builds = [[run(options, binary, row, size) for size in row.sizes] for binary in binaries]
        for operation in builds[0][0]:
            pairs = [(small[operation], large[operation]) for small, large in builds]
            figures = [cell for small, large in pairs for cell in (f"{small:,.1f}", f"{large:,.1f}", f"{large / small:.2f}")]
            print_cells([operation, " and ".join(f"{size:,}" for size in row.sizes), *figures])
            if pairs[0][1] > RATIO_MAX * pairs[0][0]:
                exceeded.append(operation)
    shutil.rmtree(options.scratch)
    if exceeded:
        sys.exit(f"The ratio exceeds {RATIO_MAX}: {'; '.join(exceeded)}")


if __name__ == "__main__":
    main()
