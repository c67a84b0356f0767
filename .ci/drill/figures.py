"""The drill's figures, their limits and the report. Pure; README.md has the definitions."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, field


def p99(values: Sequence[float]) -> float:
    return sorted(values)[math.ceil(len(values) * 0.99) - 1]


@dataclass(frozen=True)
class Baseline:
    bandwidth: int
    utilization: float
    amplification: float  # device bytes for each byte of the applications' records
    p99: float
    hung_leader_stall: float


@dataclass(frozen=True)
class Receiver:
    """One broker's bytes during a copy."""

    backlog: int  # the records that it lacked at the start
    live: int  # the records that were produced to its partitions meanwhile
    inbound: int
    written: int  # to the device


@dataclass(frozen=True)
class Copy:
    start: float
    end: float
    receivers: list[Receiver]

    @property
    def stored(self) -> int:
        return sum(receiver.backlog for receiver in self.receivers)

    @property
    def sent(self) -> int:
        return sum(receiver.inbound - receiver.live for receiver in self.receivers)

    def shares(self, baseline: Baseline) -> tuple[float, float]:
        """The copy's device bytes and its record bytes, against the spare device bytes of the receiver with the most to copy."""
        receiver = max(self.receivers, key=lambda receiver: receiver.backlog)
        applications = receiver.live * baseline.amplification
        spare = baseline.bandwidth * (self.end - self.start) - applications
        return (receiver.written - applications) / spare, receiver.backlog / spare


@dataclass
class StepResult:
    name: str
    planned: bool
    start: float
    end: float = 0
    stall: float = 0
    fullness: float = 0
    copy: Copy | None = None
    copy_p99: float = 0
    bad_records: int = 0
    errors: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Figure:
    name: str
    must: float
    aim: float
    digits: int = 2

    def worst(self, values: Sequence[float | None]) -> float | None:
        measured = [value for value in values if value is not None]
        if not measured:
            return None
        if self.must == 0:
            return sum(measured)
        return min(measured) if self.aim > self.must else max(measured)

    def cell(self, value: float | None) -> str:
        if value is None:
            return "-"
        missed = value < self.must if self.aim > self.must else value > self.must
        return f"{value:.{self.digits}f}{' MISSED' * missed}"


FIGURES = (Figure("Bad records", 0, 0, 0), Figure("Unfinished", 0, 0, 0), Figure("Stall", 1, 0.2), Figure("p99", 5, 1.5),
           Figure("Sent", 1.1, 1.02, 3), Figure("Share", 0.5, 0.9))


def values_of(step: StepResult, baseline: Baseline) -> list[float | None]:
    values = [step.bad_records, int(bool(step.errors)), step.stall / baseline.hung_leader_stall if step.planned else None]
    if not step.copy:
        return [*values, None, None, None]
    return [*values, step.copy_p99 / baseline.p99, step.copy.sent / step.copy.stored, step.copy.shares(baseline)[0]]


def describe_baseline(baseline: Baseline) -> str:
    return (f"baseline: the applications use {baseline.utilization:.0%} of {baseline.bandwidth / 1e6:g} MB/s, with a write amplification of "
            f"{baseline.amplification:.2f}; p99 {baseline.p99 * 1000:.0f} ms; a hung leader stalls them for {baseline.hung_leader_stall:.2f} s")


def describe_step(step: StepResult, baseline: Baseline) -> str:
    line = f"{step.name}: {step.end - step.start:.0f} s, disks up to {step.fullness:.0%} full at the start, longest stall {step.stall:.2f} s"
    if copy := step.copy:
        share, net_share = copy.shares(baseline)
        line += (f"; copied {copy.stored / 1e6:.0f} MB in {copy.end - copy.start:.1f} s, sent {copy.sent / 1e6:.0f} MB, "
                 f"p99 {step.copy_p99 * 1000:.0f} ms, share {share:.2f}, net share {net_share:.2f}")
    return "\n".join([line, *(f"  FAIL {error}" for error in step.errors)])


def table(steps: Sequence[StepResult], baseline: Baseline) -> str:
    values = {step.name: values_of(step, baseline) for step in steps}
    values["overall"] = [figure.worst([row[column] for row in values.values()]) for column, figure in enumerate(FIGURES)]
    values |= {"must": [figure.must for figure in FIGURES], "aim": [figure.aim for figure in FIGURES]}
    rows = [["Step", *(figure.name for figure in FIGURES)], *([name, *map(Figure.cell, FIGURES, row, strict=True)] for name, row in values.items())]
    return "\n".join("".join(cell.ljust(15) for cell in row).rstrip() for row in rows)
