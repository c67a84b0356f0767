"""Runs a third-party suite class by class, and compares every result with a file of expectations.

A test is expected to pass unless a line `OUTCOME | PATTERN .. | REASON` matches its name. The line `tests | NUMBER` states how
many tests the suite has, so that tests cannot go missing unnoticed.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import fnmatch
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable, Sequence

from harness import driver

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"
EXCLUDED = "excluded"  # never run
UNSTABLE = "unstable"  # may pass or fail
CLASS_TIME_LIMIT = 45 * 60
# Both suites give events a fixed time, which a busy machine can miss. Curator's own build also runs a failed test twice more.
ATTEMPTS = 3


@dataclasses.dataclass(frozen=True)
class Result:
    outcome: str
    detail: str = ""


# Runs these tests of one class, with this directory for its files.
RunClass = Callable[[list[str], pathlib.Path], dict[str, Result]]


class Expectations:
    def __init__(self, path: pathlib.Path) -> None:
        self.path = path
        self.total = 0
        self.outcomes: dict[str, str] = {}
        for number, line in enumerate(path.read_text().splitlines(), 1):
            match [field.strip() for field in line.split("|")]:
                case [first, *_] if not first or first.startswith("#"):
                    pass
                case ["tests", total]:
                    self.total = int(total)
                case [outcome, patterns, reason] if outcome in (FAILED, SKIPPED, EXCLUDED, UNSTABLE) and reason:
                    self.outcomes |= dict.fromkeys(patterns.split(), outcome)
                case _:
                    sys.exit(f"{path}:{number}: expected `OUTCOME | PATTERN .. | REASON`")

    def outcome(self, test: str) -> str:
        return next((outcome for pattern, outcome in self.outcomes.items() if fnmatch.fnmatchcase(test, pattern)), PASSED)

    def allows(self, test: str, outcome: str) -> bool:
        expected = self.outcome(test)
        return outcome in (PASSED, FAILED) if expected == UNSTABLE else outcome == expected

    def mismatches(self, tests: Sequence[str]) -> list[str]:
        """What in the file does not fit the tests that the suite has."""
        problems = [f"{self.path.name}: no test matches {pattern}" for pattern in self.outcomes if not fnmatch.filter(tests, pattern)]
        if len(tests) != self.total:
            problems.append(f"{self.path.name} expects {self.total} tests, but the suite has {len(tests)}")
        return problems


def parser(description: str | None, jobs: int) -> argparse.ArgumentParser:
    result = driver.parser(description)
    result.add_argument("--zookeeper", action="store_true", help="run against Apache ZooKeeper, also the tests that are excluded for logd")
    result.add_argument("--only", nargs="+", default=["*"], metavar="PATTERN", help="run the tests whose names match, such as '*Lock*'")
    result.add_argument("--jobs", type=int, default=jobs, help="how many classes run at once")
    return result


def environment(options: argparse.Namespace, directory: pathlib.Path) -> dict[str, str]:
    """The environment of a suite's process, in which bin/java can start logd."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("LOGD_") and name != "PYTHONPATH"}
    return inherited | {"BROKER_BINARY": options.logd, "TMPDIR": str(directory)}


def run_isolated(command: Sequence[str], directory: pathlib.Path, variables: dict[str, str]) -> None:
    """Runs a command with a loopback network of its own, since suites use fixed ports, and ends every process that it started."""
    isolated = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", "sh", "-c", 'ip link set lo up && "$@"; exit', "-", *command]
    with open(directory / "output.log", "ab") as log, contextlib.suppress(subprocess.TimeoutExpired):
        subprocess.run(isolated, cwd=directory, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=CLASS_TIME_LIMIT)


def run(options: argparse.Namespace, tests: Sequence[str], expectations: Expectations, run_class: RunClass, omit: Sequence[str] = ()) -> None:
    """Runs the selected tests, prints the counts and everything unexpected, and exits with the verdict."""
    problems = expectations.mismatches(tests)
    if options.zookeeper:
        expectations.outcomes.clear()
    selected = [test for test in tests if test not in omit and any(fnmatch.fnmatchcase(test, pattern) for pattern in options.only)]
    results = {test: Result(EXCLUDED) for test in selected if expectations.outcome(test) == EXCLUDED}
    classes = collections.defaultdict(list)
    for test in selected:
        if test not in results:
            classes[test.rpartition(".")[0]].append(test)

    retried: set[str] = set()

    def run_with_retries(name: str) -> dict[str, Result]:
        started, remaining = time.monotonic(), classes[name]
        found: dict[str, Result] = {}
        for attempt in range(1, ATTEMPTS + 1):
            directory = options.scratch / f"{name}-{attempt}"
            directory.mkdir()
            reported = run_class(remaining, directory)
            found |= {test: reported.get(test, Result("not reported", "its process ended first")) for test in remaining}
            remaining = [test for test in remaining if found[test].outcome != PASSED and not expectations.allows(test, found[test].outcome)]
            retried.update(remaining)
            for test in remaining:
                print(f"  attempt {attempt}: {test} {found[test].outcome}: {found[test].detail[:300]}")
            if not remaining:
                break
        print(f"{name}: {summary(found)} ({time.monotonic() - started:.0f} s)")
        return found

    with concurrent.futures.ThreadPoolExecutor(options.jobs) as pool:
        for found in pool.map(run_with_retries, sorted(classes, key=lambda name: -len(classes[name]))):
            results |= found
    problems += [f"{test}: {result.outcome}, expected {expectations.outcome(test)}: {result.detail[:1000]}"
                 for test, result in sorted(results.items()) if not expectations.allows(test, result.outcome)]
    if not classes:
        problems.append("no test was run")
    for problem in problems:
        print(f"FAIL {problem}")
    print(f"{len(results)} tests: {summary(results)}; {len(retried)} run again; {len(problems)} unexpected")
    if problems:
        sys.exit(f"the output of each class is in {options.scratch}")


def summary(results: dict[str, Result]) -> str:
    return ", ".join(f"{count} {outcome}" for outcome, count in collections.Counter(r.outcome for r in results.values()).most_common())
