"""The registry of operations. An operation states its preconditions, acts on the clusters, and updates the model."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass


# A history uses only a few of these names, so that its operations meet.
TOPIC_NAMES = ("orders", "orders.eu", "orders-0", "payments", "Payments", "events", "t", "_schemas", "__offsets", "long" * 62)
TEMPORARY = "temporary-"  # begins the names of the topics that applications create and delete
BUSY = "busy-"  # begins the features that only busy histories have
GROUPS = ("billing", "audit/eu:1")
TRANSACTIONS = ("ledger", "refunds")
BOOLEANS = (False, True)
# Taken modulo the actual numbers.
PARTITIONS, NODES = range(3), range(4)
PERCENTAGES = (0, 30, 70, 100)


@dataclass(frozen=True)
class Operation:
    run: Callable[..., None]
    feature: str
    weight: int
    arguments: dict[str, Sequence[object]]


OPERATIONS: dict[str, Operation] = {}


def operation[F: Callable[..., None]](feature: str, weight: int, **arguments: Sequence[object]) -> Callable[[F], F]:
    """Histories with `feature` draw the function in proportion to `weight`, and each argument from its values."""
    def register(function: F) -> F:
        OPERATIONS[function.__name__.replace("_", "-")] = Operation(function, feature, weight, arguments)
        return function
    return register


class NotApplicable(Exception):
    """The step is left out. Any subsequence of a history is therefore a valid history."""


def require(condition: object) -> None:
    """Must precede an operation's first effect."""
    if not condition:
        raise NotApplicable
