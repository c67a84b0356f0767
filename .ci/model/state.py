"""What must be readable, what may be, and what must not. Pure."""

import enum
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

DAY_MS = 86_400_000
NO_OFFSET = -1
# At most what a record adds to a log besides its value: its key, a batch header and a transaction marker.
RECORD_OVERHEAD = 200
DEFAULTS = {
    "cleanup.policy": "delete", "retention.ms": str(7 * DAY_MS), "retention.bytes": "-1", "delete.retention.ms": str(DAY_MS),
    "remote.storage.enable": "false", "logd.backup.enable": "false",
}


class Violation(Exception):
    """Failures are grouped by their rule."""

    def __init__(self, rule: str, detail: object) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule = rule


class Pending(Violation):
    """A violation only if it lasts until the deadline."""


class Outcome(enum.Enum):
    COMMITTED = enum.auto()
    OPEN = enum.auto()
    ABORTED = enum.auto()
    UNKNOWN = enum.auto()  # a failover may have cut off its commit marker


class Row(NamedTuple):
    """A record as a consumer gets it."""

    offset: int
    key: bytes
    value: bytes | None


@dataclass
class Record:
    key: bytes
    value: bytes | None
    age_ms: int = 0
    transaction: str | None = None
    outcome: Outcome = Outcome.COMMITTED
    expirable: bool = False  # retention or a trim may have removed it, with everything before it
    compactable: bool = False
    accepted: bool | None = False  # by the share group; None if that is unknown

    @property
    def required(self) -> bool:
        return self.outcome is Outcome.COMMITTED and not (self.expirable or self.compactable)


@dataclass
class Position:
    """A group's committed offset is at least `low`, and it has yet to read the records from `high` on."""

    low: int = NO_OFFSET
    high: int = NO_OFFSET

    def including(self, offset: int) -> Position:
        return Position(min(self.low, offset), max(self.high, offset))


@dataclass
class Copy:
    """What the bucket or the standby is known to have of a log. It may also have anything that happened since."""

    start: int = 0
    end: int = 0
    positions: dict[str, Position] = field(default_factory=dict)
    accepted: frozenset[int] = frozenset()


@dataclass
class Log:
    topic: str
    index: int
    records: dict[int, Record] = field(default_factory=dict)
    start: int = 0  # a trim has deleted the records below
    positions: dict[str, Position] = field(default_factory=dict)
    backup: Copy = field(default_factory=Copy)
    mirror: Copy = field(default_factory=Copy)

    def __str__(self) -> str:
        return f"{self.topic}/{self.index}"

    @property
    def end(self) -> int:
        """Transaction markers may follow."""
        return max(self.records, default=-1) + 1

    @property
    def stable_end(self) -> int:
        return next((offset for offset, record in self.records.items() if record.outcome is Outcome.OPEN), self.end)

    def required(self, start: int = 0) -> list[int]:
        """The offsets that a read_committed consumer must get."""
        end = self.stable_end
        return [offset for offset, record in self.records.items() if start <= offset < end and record.required]

    def append(self, offset: int, record: Record) -> None:
        if offset < self.end:
            raise Violation("an offset is reused", f"{self} acknowledged {offset} after {self.end - 1}")
        self.records[offset] = record

    def trim(self, before: int) -> None:
        self.start = max(self.start, before)
        for offset, record in self.records.items():
            record.expirable |= offset < before

    def allow_retention(self, retention_ms: int, retention_bytes: int) -> None:
        remaining = sum(len(record.value or b"") + RECORD_OVERHEAD for record in self.records.values())
        for record in self.records.values():
            remaining -= len(record.value or b"") + RECORD_OVERHEAD
            record.expirable |= 0 <= retention_ms < record.age_ms or 0 <= retention_bytes <= remaining
            if not (record.expirable or record.compactable):
                return

    def allow_compaction(self, drops_tombstones: bool) -> None:
        overwritten = set()
        for record in reversed(self.records.values()):
            record.compactable |= record.key in overwritten or record.outcome is Outcome.ABORTED or (record.value is None and drops_tombstones)
            if record.outcome in (Outcome.COMMITTED, Outcome.UNKNOWN):
                overwritten.add(record.key)

    def position(self, group: str) -> Position:
        return self.positions.get(group, Position())

    def commit(self, group: str, offset: int) -> None:
        self.positions[group] = Position(offset, offset)
        for copy in self.backup, self.mirror:
            copy.positions[group] = copy.positions.get(group, Position()).including(offset)

    def snapshot(self) -> Copy:
        return Copy(self.start, self.stable_end, dict(self.positions), frozenset(offset for offset, record in self.records.items() if record.accepted))

    def doubt_unconfirmed(self, end: int) -> None:
        """A failover aborts the transactions whose markers it lacks. Its own markers may take the last offsets before `end`."""
        markers = len({record.transaction for record in self.records.values() if record.transaction})
        for offset, record in self.records.items():
            if record.outcome is Outcome.COMMITTED and offset >= self.mirror.end and (record.transaction or offset >= end - markers):
                record.outcome = Outcome.UNKNOWN

    def doubt_last_offsets(self, end: int) -> None:
        """A restore appends the markers that follow the backup's end, at offsets that were other records' in the source."""
        markers = len({record.transaction for record in self.records.values() if record.transaction})
        for offset, record in self.records.items():
            if record.outcome is Outcome.COMMITTED and offset >= max(self.backup.end, end - markers):
                record.outcome = Outcome.UNKNOWN

    def fall_back(self, copy: Copy, end: int) -> None:
        """The log is replaced by a copy, which turns out to end at `end`."""
        if lost := [offset for offset in self.required(end) if offset < copy.end]:
            raise Violation("a confirmed copy lacks records", f"{self} ends at {end}, without {lost[0]} to {lost[-1]}")
        self.records = {offset: record for offset, record in self.records.items() if offset < end}
        self.start = min(copy.start, end)
        self.positions = {group: Position(min(at.low, end), min(at.high, end)) for group, at in copy.positions.items()}
        for offset, record in self.records.items():
            if record.outcome is Outcome.OPEN:
                record.outcome = Outcome.ABORTED
            if record.accepted and offset not in copy.accepted:
                record.accepted = None
        self.backup, self.mirror = Copy(), Copy()

    def check_row(self, row: Row) -> None:
        record = self.records.get(row.offset)
        if record is None or (record.key, record.value) != (row.key, row.value):
            raise Violation("a record was not written at its offset", f"{self} has {row!s:.100}")
        if record.outcome in (Outcome.OPEN, Outcome.ABORTED):
            raise Violation("an uncommitted record is readable", f"{self} at {row.offset}, which is {record.outcome.name}")

    def check_prefix(self, rows: Sequence[Row], start: int = 0) -> None:
        """`rows` are those of a consumer that began at `start`, and stopped anywhere."""
        for row in rows:
            self.check_row(row)
        offsets = [row.offset for row in rows]
        if offsets != sorted(set(offsets)):
            raise Violation("records are repeated or reordered", f"{self}: {offsets}")
        if skipped := sorted({offset for offset in self.required(start) if offsets and offset < offsets[-1]}.difference(offsets)):
            raise Violation("records are skipped", f"{self}: {len(skipped)} from {skipped[0]} to {skipped[-1]}")

    def check_whole(self, rows: Sequence[Row]) -> None:
        self.check_prefix(rows)
        # Markers are written after a commit is acknowledged.
        if missing := self.required(rows[-1].offset + 1 if rows else 0):
            raise Pending("the last records are unreadable", f"{self}: {missing[0]} to {missing[-1]}")
        if rows and rows[0].offset < self.start:
            raise Pending("trimmed records are readable", f"{self} starts at {rows[0].offset}, not {self.start}")
        # One read may see a value and then miss its tombstone, if compaction runs in between.
        last, end = {row.key: row.offset for row in rows}, self.stable_end
        for offset, record in self.records.items():
            if record.outcome is Outcome.COMMITTED and last.get(record.key, end) < offset < end and record.value is None:
                raise Pending("a deleted key is back", f"{self} has {record.key!r} at {last[record.key]}, without the tombstone at {offset}")

    def check_position(self, group: str, offset: int) -> None:
        expected = self.position(group)
        if offset < expected.low:
            raise Pending("a group's commit is lost", f"{group} is at {offset} in {self}, not at {expected.low}")
        if any(unread < offset for unread in self.required(expected.high)):
            raise Pending("a group skips records", f"{group} is at {offset} in {self}, not at {expected.high}")


@dataclass
class Topic:
    name: str
    configs: dict[str, str]
    replicas: int
    logs: list[Log] = field(default_factory=list)

    def config(self, name: str) -> str:
        return self.configs.get(name, DEFAULTS[name])

    @property
    def compacted(self) -> bool:
        return "compact" in self.config("cleanup.policy")

    @property
    def drops_tombstones(self) -> bool:
        return int(self.config("delete.retention.ms")) < DAY_MS

    @property
    def tiered(self) -> bool:
        return self.config("remote.storage.enable") == "true"

    @property
    def uploaded(self) -> bool:
        return self.tiered or self.config("logd.backup.enable") == "true"

    def grow(self, partitions: int) -> None:
        self.logs += [Log(self.name, index) for index in range(len(self.logs), partitions)]

    def allow_cleanup(self) -> None:
        """Marks what the current settings may remove. Later settings do not bring it back."""
        for log in self.logs:
            if self.compacted:
                log.allow_compaction(self.drops_tombstones)
            if "delete" in self.config("cleanup.policy"):
                log.allow_retention(int(self.config("retention.ms")), int(self.config("retention.bytes")))


@dataclass
class Link:
    paused: set[str] = field(default_factory=set)
    confirmed: set[tuple[str, int]] = field(default_factory=set)  # the partitions that have caught up once
    deleted: set[str] = field(default_factory=set)  # on the source, which may have recreated them
    moved_groups: set[str] = field(default_factory=set)


@dataclass
class Model:
    topics: dict[str, Topic] = field(default_factory=dict)
    open_transactions: set[str] = field(default_factory=set)
    groups: set[str] = field(default_factory=set)
    grants: set[str] = field(default_factory=set)  # the topics that the user may read
    settings: dict[str, str] = field(default_factory=dict)  # the cluster's dynamic ones
    link: Link | None = None
    metadata_is_backed_up: bool = False
    backed_up_topics: set[str] = field(default_factory=set)  # including internal ones

    def logs(self) -> Iterator[Log]:
        return (log for topic in self.topics.values() for log in topic.logs)

    def allow_cleanup(self) -> None:
        for topic in self.topics.values():
            topic.allow_cleanup()

    def end_transaction(self, name: str, outcome: Outcome) -> None:
        self.open_transactions.discard(name)
        for log in self.logs():
            for record in log.records.values():
                if record.transaction == name and record.outcome is Outcome.OPEN:
                    record.outcome = outcome

    def confirm_backup(self) -> None:
        self.metadata_is_backed_up = True
        for log in self.logs():
            log.backup = log.snapshot()
            if not self.topics[log.topic].uploaded:
                log.backup.start = log.backup.end = 0
