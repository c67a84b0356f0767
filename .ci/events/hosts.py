"""Faults of a broker's machine, which logd and Kafka get in the same way: a slow disk, and a host that vanishes."""

import os
import pathlib
import subprocess

from harness import driver
from harness.broker import Broker

SLOW_SYNC_MS = 250
TABLE = "logd_vanished"


def switched_syncs(broker: Broker, scratch: pathlib.Path) -> dict[str, str]:
    """The environment in which `slow_down` affects the broker."""
    library = scratch / "syncs.so"
    if not library.exists():
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, driver.CI / "cluster/syncs.c", "-ldl"], check=True)
    return {"LD_PRELOAD": str(library), "SYNCS_SWITCH": str(broker.home)}


def slow_down(broker: Broker, milliseconds: int) -> None:
    """Each sync takes this much longer."""
    (pathlib.Path(broker.home) / "slow").write_text(str(milliseconds))


def nft(commands: str) -> None:
    is_private = os.readlink("/proc/self/ns/net") != os.readlink(f"/proc/{os.getppid()}/ns/net")
    assert is_private, "packets are dropped only in the test's own network namespace"
    subprocess.run(["nft", "-f", "-"], input=commands, text=True, check=True)


def drop_packets(broker: Broker) -> None:
    """Nothing reaches the broker's ports or comes from them. Stop its process too, which silences the connections that it has opened."""
    ports = f"{{ {broker.port}, {getattr(broker, 'controller_port', None) or getattr(broker, 'rpc', None)} }}"
    nft(f"table inet {TABLE} {{\nchain input {{\ntype filter hook input priority 0\ntcp dport {ports} drop\ntcp sport {ports} drop\n}}\n}}\n")


def pass_packets() -> None:
    nft(f"delete table inet {TABLE}\n")
