"""`.ci/verified.json`: every attempt at a part of `all`, and what that proves about the present files."""

import dataclasses
import enum
import json
import os
import pathlib
from dataclasses import dataclass, field

from runner.stages import SETUP

RECORD = ".ci/verified.json"


class Result(enum.StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    INTERRUPTED = "interrupted"  # an attempt is saved with this result before it begins
    OUTDATED = "outdated"  # only of a part: its inputs have changed since its last attempt
    NOT_RUN = "not run"  # likewise


@dataclass
class Attempt:
    part: str
    commit: str
    inputs: str  # a hash of the shipped sources, the seed and the part's own files
    started: str
    result: Result = Result.INTERRUPTED
    seconds: int = 0
    cpu_seconds: int = 0


@dataclass
class Record:
    seed: int
    sources: str = ""  # a hash of the shipped sources
    candidate: str = ""  # the first commit that was tried with them, which the programs print as theirs
    attempts: list[Attempt] = field(default_factory=list)

    def of_part(self, part: str) -> list[Attempt]:
        return [attempt for attempt in self.attempts if attempt.part == part]

    def status(self, part: str, inputs: str) -> Result:
        """A failure stands until the inputs change, because a test that passes only sometimes has a bug or has found one."""
        results = {attempt.result for attempt in self.of_part(part) if attempt.inputs == inputs}
        if part in SETUP and Result.PASSED in results:
            return Result.PASSED
        for result in (Result.FAILED, Result.PASSED, Result.INTERRUPTED):
            if result in results:
                return result
        return Result.OUTDATED if self.of_part(part) else Result.NOT_RUN

    def failed_last(self, part: str) -> bool:
        results = [attempt.result for attempt in self.of_part(part) if attempt.result is not Result.INTERRUPTED]
        return results[-1:] == [Result.FAILED]

    def last_pass(self, part: str) -> Attempt | None:
        return next((attempt for attempt in reversed(self.of_part(part)) if attempt.result is Result.PASSED), None)

    def save(self, path: pathlib.Path) -> None:
        """One line for each attempt keeps the history readable."""
        head = json.dumps({"seed": self.seed, "sources": self.sources, "candidate": self.candidate})
        lines = ",\n".join(f"  {json.dumps(dataclasses.asdict(attempt))}" for attempt in self.attempts)
        with (temporary := path.with_suffix(".tmp")).open("w") as file:
            file.write(f'{head[:-1]}, "attempts": [\n{lines}\n]}}\n')
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)


def load(path: pathlib.Path) -> Record | None:
    if not path.exists():
        return None
    try:
        saved = json.loads(path.read_text())
        attempts = [Attempt(**attempt | {"result": Result(attempt["result"]), "seconds": int(attempt["seconds"])}) for attempt in saved["attempts"]]
        return Record(int(saved["seed"]), saved["sources"], saved["candidate"], attempts)
    except (ValueError, TypeError, KeyError) as error:
        raise SystemExit(f"{path} is damaged ({error!r}): restore it from git, or delete it to begin a new round") from error
