"""The faults of the tree's tests. Each is a context manager: the fault holds within its block, and is healed after it."""

import contextlib
import dataclasses
import random
import time
from collections.abc import Callable, Iterator
from typing import Any

import faults
from network import both_ways

AWAKE_AND_ISOLATED_SECONDS = 1


@dataclasses.dataclass
class Target:
    ensemble: Any
    leader: Any
    chance: random.Random

    @property
    def followers(self) -> list[Any]:
        return [server for server in self.ensemble.brokers if server is not self.leader]

    @property
    def leader_links(self) -> set[tuple[int, int]]:
        return set(both_ways(self.leader.index, [follower.index for follower in self.followers]))


@dataclasses.dataclass
class Fault:
    inject: Callable[[Target], contextlib.AbstractContextManager[None]]
    keeps_majority: bool  # clients must be served while the fault holds


FAULTS: dict[str, Fault] = {}
Injector = Callable[[Target], Iterator[None]]


def fault(keeps_majority: bool = True) -> Callable[[Injector], None]:
    def register(function: Injector) -> None:
        FAULTS[function.__name__.replace("_", "-")] = Fault(contextlib.contextmanager(function), keeps_majority)
    return register


def killed(servers: list[Any]) -> Iterator[None]:
    for server in servers:
        server.kill()
    yield
    for server in servers:
        server.start()


def without_power(servers: list[Any]) -> Iterator[None]:
    faults.cut_power(servers)
    yield
    faults.restore_power(servers)
    for server in servers:
        server.start()


def cut(target: Target, links: set[tuple[Any, Any]]) -> Iterator[None]:
    target.ensemble.network.cut(links)
    yield
    target.ensemble.network.heal()


@fault()
def kill_leader(target: Target) -> Iterator[None]:
    yield from killed([target.leader])


@fault()
def kill_follower(target: Target) -> Iterator[None]:
    yield from killed([target.chance.choice(target.followers)])


@fault(keeps_majority=False)
def kill_all(target: Target) -> Iterator[None]:
    yield from killed(target.ensemble.brokers)


@fault()
def stop_leader(target: Target) -> Iterator[None]:
    """SIGTERM, on which logd transfers its leadership without waiting for the lease to end."""
    target.leader.stop()
    yield
    target.leader.start()


@fault()
def pause_leader(target: Target) -> Iterator[None]:
    target.leader.pause()
    yield
    target.leader.resume()


@fault()
def isolate_leader(target: Target) -> Iterator[None]:
    """Clients still reach it."""
    yield from cut(target, target.leader_links)


@fault()
def pause_and_isolate_leader(target: Target) -> Iterator[None]:
    """It wakes up to its clients' requests before any peer can tell it of its successor."""
    target.leader.pause()
    target.ensemble.network.cut(target.leader_links)
    yield
    target.leader.resume()
    time.sleep(AWAKE_AND_ISOLATED_SECONDS)
    target.ensemble.network.heal()


@fault()
def deaf_leader(target: Target) -> Iterator[None]:
    yield from cut(target, {(follower.index, target.leader.index) for follower in target.followers})


@fault()
def mute_leader(target: Target) -> Iterator[None]:
    yield from cut(target, {(target.leader.index, follower.index) for follower in target.followers})


@fault()
def bridge(target: Target) -> Iterator[None]:
    """The leader and one follower cannot reach each other; the third server reaches both."""
    yield from cut(target, both_ways(target.leader.index, [target.chance.choice(target.followers).index]))


@fault()
def cut_leader_from_clients(target: Target) -> Iterator[None]:
    """Requests that were on their way arrive after their sessions have moved or expired."""
    yield from cut(target, both_ways(target.leader.index, ["clients"]))


@fault()
def power_cut_leader(target: Target) -> Iterator[None]:
    yield from without_power([target.leader])


@fault(keeps_majority=False)
def power_cut_all(target: Target) -> Iterator[None]:
    yield from without_power(target.ensemble.brokers)
