"""Decides whether a quantity has levelled off. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

SAMPLES_MIN = 15


@dataclass(frozen=True)
class Tolerance:
    """The rise that counts as noise."""

    absolute: float
    relative: float = 0.0


@dataclass(frozen=True)
class Thirds:
    """The medians of the middle and the last third of a run. Caches and logs fill during the first."""

    middle: float
    last: float

    @staticmethod
    def of(samples: Sequence[float]) -> Thirds:
        if len(samples) < SAMPLES_MIN:
            raise ValueError(f"{len(samples)} samples are too few; a verdict needs {SAMPLES_MIN}")
        third = len(samples) // 3
        return Thirds(median(samples[-2 * third:-third]), median(samples[-third:]))

    def limit(self, tolerance: Tolerance) -> float:
        return self.middle + max(tolerance.absolute, tolerance.relative * self.middle)

    def is_level(self, tolerance: Tolerance) -> bool:
        return self.last <= self.limit(tolerance)
