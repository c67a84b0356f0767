"""What one client experienced in one event, and whether that is worse on logd than on Kafka. No I/O."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

KAFKA_RUNS = 5
# After an election, logd makes a producer that it may have forgotten wait this long, once.
FORGOTTEN_PRODUCER_WAIT = 3.0

LOST, DUPLICATED, FAILED, UNANSWERED, MISSED, REREAD = "lost", "duplicated", "failed", "unanswered", "missed", "reread"
PRODUCER_STOPPED, CONSUMER_STOPPED = "producer stopped", "consumer stopped"
SLOW = "pause"
KINDS = (LOST, DUPLICATED, FAILED, UNANSWERED, MISSED, REREAD, PRODUCER_STOPPED, CONSUMER_STOPPED, SLOW)


@dataclass
class Sent:
    """A record, and what the clients have reported about it. Times are in seconds."""

    value: str
    at: float
    is_timed: bool = True  # sent after the event began
    is_too_large: bool = False
    acked_at: float | None = None
    failed_at: float | None = None
    read_at: list[float] = field(default_factory=list)

    @property
    def answered_at(self) -> float | None:
        return self.failed_at if self.acked_at is None else self.acked_at


@dataclass(frozen=True)
class Cell:
    failures: dict[str, int]  # by kind, without those that did not occur
    write_pause: float  # the longest time from a send to its result
    read_pause: float  # the longest time from a send until the consumer had the record
    records: int
    errors: list[str] = field(default_factory=list)  # for diagnosis only

    @property
    def pause(self) -> float:
        return max(self.write_pause, self.read_pause)


def judge(records: Sequence[Sent], stored: Counter[str], last_sends: Iterable[Sequence[Sent]], consumer_stopped: bool, errors: list[str]) -> Cell:
    """`stored` counts the committed values in the log, and `last_sends` has each producer's last records."""
    acked = [record for record in records if record.acked_at is not None]
    failures = {
        LOST: sum(not stored[record.value] for record in acked),
        DUPLICATED: sum(stored[record.value] > 1 for record in records),
        FAILED: sum(record.failed_at is not None and not record.is_too_large for record in records),
        UNANSWERED: sum(record.answered_at is None for record in records),
        MISSED: sum(stored[record.value] > 0 and not record.read_at for record in acked),
        REREAD: sum(len(record.read_at) > stored[record.value] for record in records),
        PRODUCER_STOPPED: sum(all(record.acked_at is None for record in send) for send in last_sends),
        CONSUMER_STOPPED: int(consumer_stopped),
    }
    timed = [record for record in records if record.is_timed]
    write_pause = max((record.answered_at - record.at for record in timed if record.answered_at is not None), default=0.0)
    read_pause = max((record.read_at[0] - record.at for record in timed if record.read_at), default=0.0)
    return Cell({kind: count for kind, count in failures.items() if count}, round(write_pause, 2), round(read_pause, 2), len(records), errors)


def comparable_pauses(logd: Cell, kafka: Sequence[Cell]) -> tuple[float, float] | None:
    """logd's pause and Kafka's longest. A wait that never ended on Kafka sets no limit, so it is left out on both sides."""
    kinds = {kind for run in kafka for kind in run.failures}
    if kinds & {UNANSWERED, PRODUCER_STOPPED}:
        return None
    if kinds & {MISSED, CONSUMER_STOPPED}:
        return logd.write_pause, max(run.write_pause for run in kafka)
    return logd.pause, max(run.pause for run in kafka)


def worse(logd: Cell, kafka: Sequence[Cell], may_wait: bool, excused: Collection[str] = ()) -> list[str]:
    """The kinds of failure that no run on Kafka shows, and SLOW for too long a pause. `may_wait` allows for a forgotten producer's wait."""
    assert kafka, "there is no run on Kafka to compare with"
    kinds = [kind for kind in logd.failures if not any(kind in run.failures for run in kafka)]
    if (pauses := comparable_pauses(logd, kafka)) and pauses[0] > 2 * pauses[1] + 1 + may_wait * FORGOTTEN_PRODUCER_WAIT:
        kinds.append(SLOW)
    return [kind for kind in kinds if kind not in excused]


def needs_kafka_run(logd: Cell, kafka: Sequence[Cell], may_wait: bool, excused: Collection[str] = ()) -> bool:
    """More runs on Kafka can only clear a cell, so they are made only while it is worse."""
    return not kafka or (len(kafka) < KAFKA_RUNS and bool(worse(logd, kafka, may_wait, excused)))
