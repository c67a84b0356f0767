"""Runs the CI stages, several at a time. Writes only to Cargo's target directory, the tools cache and a scratch directory.

  .ci/run                  the merge set: the same stages and seeds for every commit
  .ci/run STAGE ..         only these stages
  .ci/run quick            formatting, lints, unit tests and layout checks
  .ci/run all [STAGE ..]   every stage, or these, in full and with a fresh seed: takes hours

LOGD_CI_SEED replays a seed. OLD_BUILDS names a directory with released binaries (.ci/compat/README.md).
"""

import argparse
import contextlib
import os
import pathlib
import re
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field

from runner.schedule import BY_NAME, MERGE, ONLY_IN_ALL, QUICK, Stage, next_stage, select

ROOT = pathlib.Path(__file__).resolve().parents[2]
# Seconds. A hung run must name its stage before the CI host kills it.
MERGE_LIMIT, FULL_LIMIT = 85 * 60, 24 * 3600
ONLY_IN_ALL_NOTE = f"""Only '.ci/run all' runs the stages {" ".join(stage.name for stage in ONLY_IN_ALL)},
and the cases in the last column of the merge set's table in .ci/README.md."""


@dataclass
class Job:
    stage: Stage
    process: subprocess.Popen[bytes]
    started: float


def kill_leftovers(job: Job) -> None:
    """Kills what is left in the process group of a stage that has ended."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(job.process.pid, signal.SIGKILL)


@dataclass
class Run:
    waiting: list[Stage]
    full: bool
    keep_going: bool
    jobs: int
    seed: str
    scratch: pathlib.Path
    began: float = field(default_factory=time.monotonic)
    running: dict[int, Job] = field(default_factory=dict)
    rows: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    cpu_seconds: float = 0

    def log_of(self, name: str) -> pathlib.Path:
        return self.scratch / f"{name}.log"

    def start(self, stage: Stage) -> None:
        scratch = self.scratch / stage.name
        scratch.mkdir()
        left = max(60, int((FULL_LIMIT if self.full else MERGE_LIMIT) - (time.monotonic() - self.began)))
        flags = [str(flag).lower() for flag in (self.full, self.keep_going)]
        # timeout leads the stage's process group.
        command = ["nice", f"-n{stage.niceness}", "timeout", "--verbose", "--kill-after=30", str(left)]
        command += ["bash", str(ROOT / ".ci/run"), "--in-stage", stage.name, *flags, self.seed, str(scratch)]
        print(f"=== {stage.name}" if self.jobs == 1 else f"=== {stage.name}: started, writes to {self.log_of(stage.name)}")
        with self.log_of(stage.name).open("wb") as log:
            process = subprocess.Popen(command, stdout=None if self.jobs == 1 else log, stderr=subprocess.STDOUT)
        self.waiting.remove(stage)
        self.running[process.pid] = Job(stage, process, time.monotonic())

    def wait_for_one(self) -> None:
        pid, status, usage = os.wait4(-1, 0)
        job = self.running.pop(pid, None)
        if job is None:  # as a container's first process, the runner inherits orphans
            return
        job.process.returncode = os.waitstatus_to_exitcode(status)
        # Brokers that a failed stage left behind must not slow down the others.
        kill_leftovers(job)
        stage, elapsed, cpu = job.stage, time.monotonic() - job.started, usage.ru_utime + usage.ru_stime
        result = "FAILED" if status else "ok"
        budget = None if self.full else stage.budget
        remark = "  (over budget)" if budget and cpu > budget else ""
        self.rows.append(f"{job.started - self.began:6.0f} {elapsed:8.0f} {cpu:6.0f} {budget or '-':>7}  {result:<7}  {stage.name}{remark}")
        self.cpu_seconds += cpu
        print(f"{self.log_of(stage.name).read_text(errors='replace')}=== {stage.name}: {result}, {elapsed:.0f} s\n")
        if status:
            self.failed.append(stage.name)
            self.skip([other for other in self.waiting if not self.keep_going or stage.name in other.after])
        else:
            shutil.rmtree(self.scratch / stage.name, ignore_errors=True)

    def skip(self, stages: list[Stage]) -> None:
        for stage in stages:
            self.waiting.remove(stage)
            self.rows.append(f"{'-':>6} {'-':>8} {'-':>6} {'-':>7}  skipped  {stage.name}")

    def execute(self) -> None:
        while self.waiting or self.running and (self.keep_going or not self.failed):
            if stage := next_stage(self.waiting, [job.stage for job in self.running.values()], self.jobs):
                self.start(stage)
            else:
                self.wait_for_one()

    def stop(self) -> None:
        for job in self.running.values():
            job.process.terminate()
        for job in self.running.values():
            job.process.wait()  # timeout passes the signal on, but waits only for the stage's shell
            kill_leftovers(job)  # the first process of a PID namespace ignores SIGTERM
            self.rows.append(f"{job.started - self.began:6.0f} {'-':>8} {'-':>6} {'-':>7}  stopped  {job.stage.name}")
        self.skip(list(self.waiting))

    def report(self) -> None:
        # Other stages' output may have followed that of a failed one.
        for log in (self.log_of(name) for name in self.failed if name in BY_NAME and self.jobs > 1):
            print(f"=== the end of {log}", *log.read_text(errors="replace").splitlines()[-60:], "", sep="\n")
        print(" start  elapsed    CPU  budget  result   stage (seconds; the budget is CPU time)", *self.rows, "", sep="\n")
        times = f"{time.monotonic() - self.began:.0f} s ({self.cpu_seconds:.0f} CPU seconds) with LOGD_CI_SEED={self.seed}"
        if self.failed:
            # A test's panic follows its brokers' logs, so an excerpt of the output would otherwise lack it.
            for log in (self.log_of(name) for name in self.failed if name in BY_NAME):
                for panic in re.findall(r"^thread .* panicked at .*\n.*", log.read_text(errors="replace"), re.MULTILINE)[-5:]:
                    print(panic[:1000])
            print(f"CI FAILED after {times} in: {' '.join(self.failed)}; logs and data are in {self.scratch}")
        else:
            shutil.rmtree(self.scratch, ignore_errors=True)
            print(f"CI passed in {times}")


def checkout_state() -> str:
    return subprocess.run(["git", "status", "--porcelain"], cwd=ROOT, capture_output=True, text=True).stdout


def plan() -> Run:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stages", nargs="*", metavar="STAGE")
    parser.add_argument("-k", "--keep-going", action="store_true", help="continue after a failure, and list all failed stages at the end")
    parser.add_argument("-j", "--jobs", type=int, help="tests at a time: 3, or 1 with `all`. With 1, stages print as they run")
    parser.add_argument("--list", action="store_true", help="show the stages")
    options = parser.parse_intermixed_args()
    if options.list:
        print(f"quick: {' '.join(QUICK)}", f"merge set: {' '.join(stage.name for stage in MERGE)}", ONLY_IN_ALL_NOTE, sep="\n")
        sys.exit()
    full = "all" in options.stages
    names = [name for word in options.stages if word != "all" for name in (QUICK if word == "quick" else [word])]
    if unknown := [name for name in names if name not in BY_NAME]:
        parser.error(f"unknown stage '{unknown[0]}'; see .ci/run --list")
    stages = select(names) or [*MERGE, *(ONLY_IN_ALL if full else ())]
    seed = os.environ.get("LOGD_CI_SEED") or str(secrets.randbits(30) if full else 1)
    if not re.fullmatch(r"0|[1-9][0-9]{0,14}", seed):
        parser.error(f"LOGD_CI_SEED must be a number of at most 15 digits, not '{seed}'")
    jobs = options.jobs if options.jobs is not None else 1 if full or len(names) == 1 else 3
    if jobs < 1:
        parser.error(f"--jobs must be at least 1, not {jobs}")
    if not names and not full:
        print(ONLY_IN_ALL_NOTE)
    return Run(stages, full, options.keep_going, jobs, seed, pathlib.Path(tempfile.mkdtemp(prefix="logd-ci.")))


def main() -> None:
    run, before = plan(), checkout_state()
    print(f"LOGD_CI_SEED={run.seed}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run.execute()
    except KeyboardInterrupt:
        run.failed.append("(interrupted)")
    finally:
        run.stop()
    if (after := checkout_state()) != before:
        print(f"the run changed the checkout:\n{after}")
        run.failed.append("(the check for a clean checkout)")
    run.report()
    sys.exit(1 if run.failed else 0)


if __name__ == "__main__":
    main()
