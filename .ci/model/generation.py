"""Generates and shrinks histories with Hypothesis. No I/O."""

import contextlib
import dataclasses
import random
from collections.abc import Callable, Collection, Hashable, Sequence
from typing import Any

from hypothesis import HealthCheck, Phase, find, settings, strategies
from hypothesis.errors import NoSuchExample

import model.operations  # noqa: F401
from model.history import History, Setup, Step
from model.operation import BUSY, OPERATIONS, TOPIC_NAMES

FEATURES = sorted({operation.feature for operation in OPERATIONS.values() if not operation.feature.startswith(BUSY)} - {"core"})
# The ordinary operations that busy histories have between their own.
INTERLUDES = ("create-mirror", "consume")
BUSY_STEPS = 14
SETTINGS = {"database": None, "deadline": None, "suppress_health_check": list(HealthCheck)}


def is_drawn(name: str, busy: bool) -> bool:
    return name in INTERLUDES or OPERATIONS[name].feature.startswith(BUSY) == busy


def draw_history(draw: Callable[[Any], Any], always: Collection[str], never: Collection[str], busy: bool) -> History:
    """Swarm testing: a history has only some features and names, so those meet often and no other undoes their effects."""
    def one_of(*values: object) -> Any:
        return draw(strategies.sampled_from(values))

    def step(name: str, **fixed: object) -> Step:
        return Step(name, {key: one_of(*(topics if values is TOPIC_NAMES else values)) for key, values in OPERATIONS[name].arguments.items()} | fixed)

    features = {"core", *always, *(feature for feature in FEATURES if one_of(False, True))}.difference(never)
    topics = [one_of(*TOPIC_NAMES) for _ in range(one_of(1, 2, 2, 3))]
    if busy:
        topics = list(dict.fromkeys([*topics, one_of(*TOPIC_NAMES)]))
        features |= {one_of("backups", "mirrors")}.difference(never)
        setup = Setup(
            brokers=one_of(1, 3, 3, 3, 4), standby_brokers=one_of(1, 1, 3) if "mirrors" in features else 1, bucket="backups" in features, busy=True,
            upgrade=one_of("no", "automatic", "held") if "upgrades" in features else "no",
            upload_ms=one_of(1000, 1000, 600_000), sync_ms=one_of(200, 2000), checkpoint_ms=one_of(300, 10_000), codec=one_of("none", "zstd"),
        )
        # A link may fail on a compacted topic, and would then need the operator's help.
        policies = ["delete"] * 3 + ["compact"] * ("mirrors" not in features)
        first = [step("create-topic", topic=name, replicas=3, policy=one_of(*policies), storage=one_of("backup", "tiered")) for name in topics]
        names = [name for name, each in OPERATIONS.items() if is_drawn(name, busy) and each.feature.removeprefix(BUSY) in features for _ in range(each.weight)]
        return History(setup, (*first, *(step(one_of(*names)) for _ in range(BUSY_STEPS))))
    setup = Setup(
        brokers=one_of(1, 1, 2, 3, 3, 4) if features & {"faults", "moves"} else 1,
        standby_brokers=one_of(1, 1, 2, 3) if features >= {"mirrors", "faults"} else 1,
        bucket="backups" in features,
        acls=one_of("on", "declared") if "acls" in features else "off",
        upgrade=one_of("no", "no", "automatic", "held") if "upgrades" in features else "no",
        upload_ms=one_of(200, 1000, 600_000), sync_ms=one_of(200, 200, 2000), checkpoint_ms=one_of(300, 300, 10_000),
        codec=one_of("none", "none", "gzip", "snappy", "lz4", "zstd"), probe=one_of(False, False, False, True),
    )
    names = [name for name, each in OPERATIONS.items() if each.feature in features for _ in range(each.weight * one_of(1, 1, 3))]
    return History(setup, (step("create-topic"), *(step(one_of(*names)) for _ in range(one_of(0, 60, 100, 150)))))


def generate(seed: str, always: Collection[str] = (), never: Collection[str] = (), busy: bool = False) -> History:
    """Hypothesis begins with the simplest example, which has one step. The next is random."""
    histories = strategies.composite(draw_history)(always, never, busy)
    only_generate = settings(phases=[Phase.generate], max_examples=9, **SETTINGS)  # with more, the first tenth are kept small
    history: History = find(histories, lambda each: len({step.operation for step in each.steps}) > 1 + busy, settings=only_generate, random=random.Random(seed))
    return history


def shrink(history: History, fails: Callable[[History], bool]) -> History:
    """A run takes seconds, so the largest cuts come first: a plainer setup, whole features, whole operations, and then single steps."""
    if history.setup != (plain := dataclasses.replace(history.setup, brokers=1, standby_brokers=1, upgrade="no", probe=False)):
        history = simpler if fails(simpler := History(plain, history.steps)) else history
    history = drop_groups(history, [OPERATIONS[step.operation].feature for step in history.steps], fails)
    history = drop_groups(history, [step.operation for step in history.steps], fails)
    return drop_groups(history, range(len(history.steps)), fails)


def drop_groups(history: History, groups: Sequence[Hashable], fails: Callable[[History], bool]) -> History:
    """Hypothesis minimizes one number for each group of steps, where zero drops the group. The last step, which failed, stays."""
    distinct = list(dict.fromkeys(groups[:-1]))
    best, verdicts = history, dict[str, bool]()

    def still_fails(numbers: tuple[int, ...]) -> bool:
        nonlocal best
        kept = [step for step, group in zip(history.steps[:-1], groups, strict=False) if numbers[distinct.index(group)]]
        candidate = History(history.setup, (*kept, *history.steps[-1:]))
        if candidate == history:
            verdicts[str(candidate)] = True
        elif not verdicts:
            return False  # the search has not reached the known failure yet
        elif str(candidate) not in verdicts:
            remaining = iter(best.steps)
            verdicts[str(candidate)] = all(step in remaining for step in candidate.steps) and fails(candidate)
            best = candidate if verdicts[str(candidate)] else best
        return verdicts[str(candidate)]

    with contextlib.suppress(NoSuchExample):
        numbers = strategies.tuples(*[strategies.sampled_from(range(100))] * len(distinct))
        find(numbers, still_fails, settings=settings(phases=[Phase.generate, Phase.shrink], max_examples=500, **SETTINGS), random=random.Random(0))
    return best
