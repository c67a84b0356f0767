"""The schema registry of one broker: the time of a registration as the registry grows, and the CPU time of a lookup by ID.

Lookups are compared with the same broker's /readyz, in alternating rounds on one connection each.
"""

import argparse
import http.client
import json
import shutil
import statistics
import time
from collections.abc import Callable

from harness import driver
from harness.broker import Logd
from harness.ports import free_port

SCHEMAS = 10_000
WINDOW = 50  # a registration's time is the median of so many on either side
ROUNDS, REQUESTS = 5, 10_000


def send(connection: http.client.HTTPConnection, method: str, path: str, body: bytes | None = None) -> bytes:
    connection.request(method, path, body)
    response = connection.getresponse()
    content = response.read()
    assert response.status == 200, f"{method} {path}: {content!r}"
    return content


def register_all(port: int, subject_of: Callable[[int], str]) -> tuple[float, float]:
    """The milliseconds of the 100th and of the last registration. A schema has about 1 KB, and is compatible with the one before it."""
    connection, times = http.client.HTTPConnection("127.0.0.1", port, timeout=60), []
    for number in range(1, SCHEMAS + WINDOW + 1):
        fields = [{"name": f"field_{number + index:06}", "type": ["null", "string"], "default": None} for index in range(15)]
        body = json.dumps({"schema": json.dumps({"type": "record", "name": "Order", "fields": fields})}).encode()
        start = time.perf_counter()
        response = send(connection, "POST", f"/subjects/{subject_of(number)}/versions", body)
        times.append((time.perf_counter() - start) * 1000)
        assert json.loads(response)["id"] == number
    return statistics.median(times[100 - WINDOW:100 + WINDOW]), statistics.median(times[SCHEMAS - WINDOW:])


def per_cpu_second(broker: Logd, port: int, path_of: Callable[[int], str]) -> float:
    connection, before = http.client.HTTPConnection("127.0.0.1", port, timeout=60), broker.cpu_seconds()
    for number in range(REQUESTS):
        send(connection, "GET", path_of(number))
    return REQUESTS / float(broker.cpu_seconds() - before)


def compare_lookups(broker: Logd, port: int, admin: int) -> None:
    rounds = [(per_cpu_second(broker, port, lambda n: f"/schemas/ids/{n % 1000 + 1}?subject=orders-value"), per_cpu_second(broker, admin, lambda _: "/readyz"))
              for _ in range(ROUNDS)]
    ratios = [lookups / probes for lookups, probes in rounds]
    lookups, probes = (statistics.median(rates) for rates in zip(*rounds, strict=True))
    print(f"per CPU-second: {lookups:,.0f} lookups of 1,000 IDs, {probes:,.0f} of /readyz;",
          f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


def main(options: argparse.Namespace) -> None:
    layouts: dict[str, Callable[[int], str]] = {"one subject": lambda _: "orders-value", "ten versions per subject": lambda n: f"topic-{n // 10}-value"}
    for index, (layout, subject_of) in enumerate(layouts.items()):
        port, admin, home = free_port(), free_port(), options.scratch / str(index)
        home.mkdir()
        broker = Logd(options.logd, home, {"LOGD_SCHEMA_REGISTRY__LISTEN": f"127.0.0.1:{port}"}, admin=admin)
        try:
            empty = broker.start().memory_mb()
            early, late = register_all(port, subject_of)
            print(f"{layout}: the 100th schema takes {early:.2f} ms, the {SCHEMAS:,}th {late:.2f} ms; ratio {late / early:.2f};",
                  f"{broker.memory_mb() - empty:+.0f} MiB", flush=True)
            if index == 0:
                compare_lookups(broker, port, admin)
        finally:
            broker.kill()
    shutil.rmtree(options.scratch)


if __name__ == "__main__":
    main(driver.parse(driver.parser(__doc__)))
