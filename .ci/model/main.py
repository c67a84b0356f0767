"""Runs generated or saved histories against real brokers, and compares them with a model after every step. See README.md."""

import argparse
import concurrent.futures
import itertools
import os
import pathlib
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator

from hypothesis.configuration import set_hypothesis_home_dir

from harness import driver
from harness.releases import unpack
from harness.report import DEADLINE
from model.deployment import Build, Environment
from model.execution import Result, execute
from model.generation import FEATURES, generate, is_drawn, shrink
from model.history import Coverage, History
from model.operation import OPERATIONS


def parse_options() -> argparse.Namespace:
    parser = driver.parser(__doc__)
    parser.add_argument("--previous", type=os.path.abspath, help="the last release's logd, or its .xz; without it no history upgrades")
    amount = parser.add_mutually_exclusive_group(required=True)
    amount.add_argument("--minutes", type=float, help="start new histories for this long")
    amount.add_argument("--histories", type=int, help="run this many")
    amount.add_argument("--replay", type=pathlib.Path, nargs="+", metavar="FILE", help="run saved histories")
    parser.add_argument("--seed", type=int, default=1, help="its histories are named SEED.1, SEED.2 and so on")
    parser.add_argument("--busy", action="store_true", help="generate histories in which applications run during the steps")
    parser.add_argument("--always", nargs="+", default=[], choices=FEATURES, help="features that every history has")
    parser.add_argument("--never", nargs="+", default=[], choices=FEATURES, help="features that no history has")
    parser.add_argument("--jobs", type=int, default=1, help="histories at a time")
    parser.add_argument("--keep-going", action="store_true", help="continue after a failure, and group the failures")
    parser.add_argument("--shrink-seconds", type=int, default=300, help="for all failures together")
    parser.add_argument("--deadline", type=int, default=DEADLINE, help="seconds after which a wait has failed")
    return driver.parse(parser)


def previous_build(options: argparse.Namespace) -> Build | None:
    if not options.previous:
        return None
    path = pathlib.Path(options.previous)
    if path.suffix == ".xz":
        packed, path = path, options.scratch / path.stem
        unpack(packed, path)
    return Build.of(path)


def histories(options: argparse.Namespace) -> Iterator[tuple[str, History]]:
    if options.replay:
        yield from ((path.stem, History.parse(path.read_text())) for path in options.replay)
        return
    began, never = time.monotonic(), options.never + ["upgrades"] * (not options.previous)
    for number in itertools.islice(itertools.count(1), options.histories):
        if options.minutes is not None and time.monotonic() - began > 60 * options.minutes:
            return
        name = f"{options.seed}.{number}"
        yield name, generate(name, options.always, never, options.busy)


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.environment = Environment(Build.of(pathlib.Path(options.logd)), previous_build(options), options.deadline)
        self.coverage = Coverage(name for name in OPERATIONS if options.replay or name == "create-topic" or is_drawn(name, options.busy))
        self.failures: dict[str, list[tuple[str, Result]]] = {}
        self.passed = 0

    def run_one(self, name: str, history: History) -> tuple[str, Result]:
        began, home = time.monotonic(), pathlib.Path(tempfile.mkdtemp(prefix=f"{name}-", dir=self.options.scratch))
        result = execute(history, self.environment, home)
        if self.options.replay and not result.rule and result.executed != history:
            skipped = next(step for step, ran in itertools.zip_longest(history.steps, result.executed.steps) if step != ran)
            result = Result(result.executed, "a saved step does not apply", str(skipped))
        (self.options.scratch / f"{name}.txt").write_text(str(result.executed))
        summary = f"{name} ({len(result.executed.steps)} steps, {time.monotonic() - began:.0f} s)"
        print(f"FAIL {summary} {result.signature}; logs and data: {home}" if result.rule else f"ok   {summary}", flush=True)
        if not result.rule:
            (home / "steps.log").rename(self.options.scratch / f"{name}.log")
            shutil.rmtree(home)
        return name, result

    def run_all(self) -> None:
        waiting, running = histories(self.options), set[concurrent.futures.Future[tuple[str, Result]]]()
        with concurrent.futures.ThreadPoolExecutor(self.options.jobs) as pool:
            while True:
                if self.options.keep_going or not self.failures:
                    running |= {pool.submit(self.run_one, *each) for each in itertools.islice(waiting, self.options.jobs - len(running))}
                if not running:
                    return
                done, running = concurrent.futures.wait(running, return_when=concurrent.futures.FIRST_COMPLETED)
                for name, result in (future.result() for future in done):
                    self.coverage.add(result.executed)
                    if result.signature:
                        self.failures.setdefault(result.signature, []).append((name, result))
                    else:
                        self.passed += 1

    def report(self, group: list[tuple[str, Result]]) -> None:
        name, result = min(group, key=lambda each: len(each[1].executed.steps))
        give_up = time.monotonic() + self.options.shrink_seconds / len(self.failures)

        def fails(candidate: History) -> bool:
            nonlocal result
            if time.monotonic() > give_up:
                return False
            with tempfile.TemporaryDirectory(dir=self.options.scratch, ignore_cleanup_errors=True) as home:
                attempt = execute(candidate, self.environment, pathlib.Path(home), give_up)
            if is_same := attempt.signature == result.signature and time.monotonic() < give_up:
                result = attempt
            return is_same

        if self.options.shrink_seconds:
            shrink(result.executed, fails)
        path = self.options.scratch / f"{name}-shortest.txt"
        path.write_text(str(result.executed))
        print(f"\nFAIL {result.signature} (in {', '.join(name for name, _ in group)})\n{result.detail}\n\n{result.executed}\nRepeat it with --replay {path}")


def main() -> None:
    run = Run(parse_options())
    set_hypothesis_home_dir(run.options.scratch / "hypothesis")
    run.run_all()
    print(run.coverage)
    for group in run.failures.values():
        run.report(group)
    print(f"{run.passed} histories passed, {sum(map(len, run.failures.values()))} failed")
    sys.exit(1 if run.failures or not run.passed else 0)


if __name__ == "__main__":
    main()
