"""Measures Kerberos logins per second against a warm Kafka 4.4, and a producer's latency beside 50 logins a second.

A login is a new connection without TLS, ApiVersions, SaslHandshake and both GSSAPI messages, with an AES-256 ticket from MIT Kerberos.
The producer writes 500 records of 1 KiB a second with acks=all. Exits with 1 if a target is missed.
"""

import argparse
import contextlib
import json
import shutil
import statistics
import subprocess
import sys
from typing import Any

from harness import driver
from harness.continuous.libraries import go_client
from harness.report import DEADLINE
from kerberos.brokers import Kafka, Logd
from kerberos.realm import SERVICE, Realm
from migration.clusters import ClusterClient, parser

CLIENT, TOPIC = "app", "latency"
LOGINS_PER_SECOND = 50
RATE_RATIO_MIN, LATENCY_RATIO_MAX = 1.5, 3


def run_load(realm: Realm, broker: Kafka | Logd, load: str, **settings: object) -> Any:
    command = [*map(str, go_client(load)), broker.sasl_bootstrap, *(f"{name}={value}" for name, value in (realm.login(CLIENT) | settings).items())]
    return json.loads(subprocess.check_output(command, env=realm.environment(), timeout=2 * DEADLINE))


def login_rate(options: argparse.Namespace, realm: Realm, broker: Kafka | Logd, warm_up_rounds: int) -> float:
    rates = []
    for number in range(-warm_up_rounds, options.rounds):
        before = broker.cpu_seconds()
        rates.append(float(run_load(realm, broker, "logins", logins=options.logins)))
        cpu = (broker.cpu_seconds() - before) / options.logins * 1e6
        print(f"{broker.kind}: {rates[-1]:,.0f} logins/s, {cpu:.0f} µs of the broker's CPU each{' (warm-up)' if number < 0 else ''}", flush=True)
    return statistics.median(rates[warm_up_rounds:])


def p99_latencies(options: argparse.Namespace, realm: Realm, broker: Logd) -> list[float]:
    """Without and with logins. The two alternate, so that a change of the disk's speed affects both."""
    ClusterClient(broker).create(TOPIC)
    samples: dict[int, list[float]] = {0: [], LOGINS_PER_SECOND: []}
    for _ in range(options.rounds):
        for rate, latencies in samples.items():
            latencies += run_load(realm, broker, "latency", topic=TOPIC, seconds=options.seconds, logins=rate * options.seconds)
    return [statistics.quantiles(latencies, n=100)[-1] for latencies in samples.values()]


def main() -> None:
    command_line = parser(__doc__)
    command_line.add_argument("--logins", type=int, default=6_000, help="logins in a round")
    command_line.add_argument("--warm-up", type=int, default=8, help="Kafka's rounds that do not count; logd has one")
    command_line.add_argument("--rounds", type=int, default=3, help="rounds that count")
    command_line.add_argument("--seconds", type=int, default=5, help="the length of a round of latencies")
    options = driver.parse(command_line)
    realm = Realm(options.scratch)
    for principal in (SERVICE, CLIENT):
        realm.add(principal)
    kafka, logd = Kafka(options.tools, options.scratch, realm, {}, ["java", "-Xms1g", "-Xmx1g"]), Logd(options.logd, options.scratch, realm, {}, {})
    with contextlib.ExitStack() as cleanup:
        for server in (realm, kafka, logd):
            cleanup.callback(server.kill)
        realm.start()
        theirs = login_rate(options, realm, kafka.start(), options.warm_up)
        kafka.kill()
        ours = login_rate(options, realm, logd.start(), 1)
        alone, beside = p99_latencies(options, realm, logd)
    shutil.rmtree(options.scratch)
    print(f"logins per second: logd {ours:,.0f}, Kafka {theirs:,.0f}; ratio {ours / theirs:.2f}, target at least {RATE_RATIO_MIN}")
    print(f"producer's p99: {beside:.2f} ms beside logins, {alone:.2f} ms alone; ratio {beside / alone:.2f}, target at most {LATENCY_RATIO_MAX}")
    sys.exit(ours / theirs < RATE_RATIO_MIN or beside / alone > LATENCY_RATIO_MAX)


if __name__ == "__main__":
    main()
