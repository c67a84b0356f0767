"""Runs each Rust test in a process of its own, and prints those that take the most CPU time and those that wait longest."""

import argparse
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

ROOT = pathlib.Path(__file__).resolve().parents[2]
ENVIRONMENT = tomllib.loads((ROOT / ".cargo/config.toml").read_text())["env"] | dict(os.environ)
TIMEOUT_SECONDS = 900


@dataclass(frozen=True)
class Test:
    target: str
    name: str
    executable: str
    package: pathlib.Path

    def __str__(self) -> str:
        return f"{self.target} {self.name}"


@dataclass(frozen=True)
class Timing:
    test: Test
    elapsed: float
    cpu: float
    passed: bool


def list_tests() -> Iterator[Test]:
    build = [f"{ROOT}/.ci/run", "cargo", "test", "--locked", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]
    for message in map(json.loads, subprocess.check_output(build, cwd=ROOT).splitlines()):
        if (executable := message.get("executable")) and message["profile"]["test"]:
            if "proc-macro" in message["target"]["kind"]:  # needs the compiler's shared libraries
                continue
            package = pathlib.Path(message["manifest_path"]).parent
            for line in subprocess.check_output([executable, "--list", "--format=terse"], text=True).splitlines():
                yield Test(message["target"]["name"], line.removesuffix(": test"), executable, package)


def measure(test: Test) -> Timing:
    command = ["timeout", str(TIMEOUT_SECONDS), test.executable, "--exact", test.name]
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        started = time.monotonic()
        process = subprocess.Popen(command, cwd=test.package, env=ENVIRONMENT, stdout=output, stderr=output)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if status:
            output.seek(0)
            print(f"FAILED: {test}", output.read()[-4000:], sep="\n", flush=True)
    return Timing(test, time.monotonic() - started, usage.ru_utime + usage.ru_stime, status == 0)


def report(title: str, timings: list[Timing]) -> None:
    print(f"\n    CPU  elapsed  {title} (seconds)")
    for timing in timings:
        print(f"{timing.cpu:7.1f} {timing.elapsed:8.1f}  {timing.test}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("filters", nargs="*", default=[""], help="parts of 'TARGET NAME', such as 'broker retention::'")
    parser.add_argument("--jobs", type=int, default=4, help="tests at a time; waiting for a core counts as elapsed time")
    parser.add_argument("--top", type=int, default=20, help="rows in each table")
    options = parser.parse_args()
    tests = [test for test in list_tests() if any(part in str(test) for part in options.filters)]
    with ThreadPoolExecutor(options.jobs) as pool:
        timings = list(pool.map(measure, tests))
    report("most CPU time", sorted(timings, key=lambda timing: -timing.cpu)[: options.top])
    report("longest waits", sorted(timings, key=lambda timing: timing.cpu - timing.elapsed)[: options.top])
    failed = sum(not timing.passed for timing in timings)
    print(f"\n{len(timings)} tests, {failed} failed, {sum(timing.cpu for timing in timings):.0f} CPU seconds")
    sys.exit(1 if failed or not timings else 0)


if __name__ == "__main__":
    main()
