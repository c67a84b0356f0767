"""Runs stages in the build tree, several at a time, and reports their results."""

import contextlib
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import IO

from runner.build_tree import BuildTree, write_file
from runner.output import OutputRelay
from runner.schedule import next_stage, with_prerequisites
from runner.stages import ONLY_BY_NAME, PROGRAM_BUILDS, Load, Stage

# A hung merge run must name its stage before the CI host kills it.
MERGE_LIMIT_SECONDS = 85 * 60
# For one stage of any other run. A compiler gets only the CPU time that tests leave.
STAGE_LIMIT_SECONDS, COMPILER_LIMIT_SECONDS = 90 * 60, 4 * 3600
# A broker on a nearly full disk blocks writes, so tests would fail or hang for an unrelated reason.
FREE_GIB_MIN = 5
FIXED_SEED = 1


@dataclass(frozen=True)
class Options:
    full: bool
    keep_going: bool
    jobs: int
    seed: int
    with_fixed_seed: Collection[Stage] = ()  # these get FIXED_SEED instead
    is_merge_run: bool = False


@dataclass
class Job:
    stage: Stage
    process: subprocess.Popen[bytes]
    started: float
    relay: OutputRelay
    log: IO[bytes]

    def clean_up(self) -> None:
        """Kills what is left in the stage's process group, so that its brokers do not slow down other stages."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.relay.drain()
        self.log.close()


@dataclass
class Run:
    tree: BuildTree
    environment: dict[str, str]
    waiting: list[Stage]
    options: Options
    scratch: pathlib.Path = field(default_factory=lambda: pathlib.Path(tempfile.mkdtemp(prefix="logd-ci.")))
    began: float = field(default_factory=time.monotonic)
    running: dict[int, Job] = field(default_factory=dict)
    rows: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)
    cpu_seconds: float = 0

    def scratch_of(self, name: str) -> pathlib.Path:
        return self.scratch / name.replace("/", ".")

    def log_of(self, name: str) -> pathlib.Path:
        return pathlib.Path(f"{self.scratch_of(name)}.log")

    def timeout_of(self, stage: Stage) -> int:
        if not self.options.is_merge_run:
            return COMPILER_LIMIT_SECONDS if stage.load is Load.COMPILER else STAGE_LIMIT_SECONDS
        return max(60, int(MERGE_LIMIT_SECONDS - (time.monotonic() - self.began)))

    def start(self, stage: Stage) -> None:
        options, scratch = self.options, self.scratch_of(stage.name)
        if (free := shutil.disk_usage(self.scratch).free >> 30) < FREE_GIB_MIN:
            print(f"only {free} GiB are free in {self.scratch}, and a stage may need {FREE_GIB_MIN}")
            self.failed.append("(the check for free disk space)")
            self.stop()
            return
        scratch.mkdir()
        if stage.name in PROGRAM_BUILDS and stage.target:
            self.tree.remove_programs(stage.target)
        flags = [str(flag).lower() for flag in (options.full or stage in ONLY_BY_NAME, options.keep_going)]
        seed = FIXED_SEED if stage in options.with_fixed_seed else options.seed
        shard = "{}/{}".format(*stage.shard or (1, 1))
        # timeout leads the stage's process group.
        command = ["nice", f"-n{stage.niceness}", "timeout", "--verbose", "--kill-after=30", str(self.timeout_of(stage))]
        command += ["bash", str(self.tree.root / ".ci/run"), "--in-stage", stage.function, shard, *flags, str(seed), str(scratch)]
        print(f"=== {stage.name}" if options.jobs == 1 else f"=== {stage.name}: started, writes to {self.log_of(stage.name)}", flush=True)
        log = self.log_of(stage.name).open("wb")
        process = subprocess.Popen(command, cwd=self.tree.root, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                                   pass_fds=[self.tree.lock])
        relay = OutputRelay(self.tree, process.stdout, log, *[sys.stdout.buffer] * (options.jobs == 1))
        self.running[process.pid] = Job(stage, process, time.monotonic(), relay, log)
        self.waiting.remove(stage)

    def wait_for_one(self) -> None:
        pid, status, usage = os.wait4(-1, 0)
        job = self.running.pop(pid, None)
        if job is None:  # as a container's first process, the runner inherits orphans
            return
        job.process.returncode = os.waitstatus_to_exitcode(status)
        stage, elapsed, cpu = job.stage, time.monotonic() - job.started, usage.ru_utime + usage.ru_stime
        job.clean_up()
        output = "" if self.options.jobs == 1 else self.log_of(stage.name).read_text(errors="replace")
        if changed := self.changed_sources():
            output += f"the sources in {self.tree.root} changed during the stage: {' '.join(changed)}\n"
        passed = not status and not changed
        result = "ok" if passed else "FAILED"
        self.rows.append(f"{job.started - self.began:6.0f} {elapsed:8.0f} {cpu:6.0f}  {result:<7}  {stage.name}")
        self.cpu_seconds += cpu
        print(f"{output}=== {stage.name}: {result}, {elapsed:.0f} s\n", flush=True)
        if passed:
            shutil.rmtree(self.scratch_of(stage.name), ignore_errors=True)
            return
        self.failed.append(stage.name)
        if changed:  # no later stage would test the checkout's code
            self.stop()
        self.skip([other for other in self.waiting if not self.options.keep_going or stage in with_prerequisites([other])])

    def changed_sources(self) -> list[str]:
        """The cases that failed property tests have saved are kept with the logs, and change no result."""
        changes = self.tree.changes()
        for name, file in changes.items():
            if file and "proptest-regressions" in name:
                write_file(self.scratch / "regressions" / name, file)
        return [name for name in changes if "proptest-regressions" not in name]

    def skip(self, stages: list[Stage]) -> None:
        for stage in stages:
            self.waiting.remove(stage)
            self.rows.append(f"{'-':>6} {'-':>8} {'-':>6}  skipped  {stage.name}")

    def step(self) -> bool:
        """Starts a stage or waits for one. Returns False when the run is over."""
        if stage := next_stage(self.waiting, [job.stage for job in self.running.values()], self.options.jobs):
            self.start(stage)
        elif self.running and (self.options.keep_going or not self.failed):
            self.wait_for_one()
        else:
            assert not self.waiting, f"{self.waiting[0].name} can never start"
            return False
        return True

    def stop(self) -> None:
        for job in self.running.values():
            job.process.terminate()
        for job in self.running.values():
            job.process.wait()  # timeout passes the signal on, but waits only for the stage's shell
            job.clean_up()  # the first process of a PID namespace ignores SIGTERM
            self.rows.append(f"{job.started - self.began:6.0f} {'-':>8} {'-':>6}  stopped  {job.stage.name}")
        self.running.clear()
        self.skip(list(self.waiting))

    def execute(self) -> None:
        print(f"LOGD_CI_SEED={self.options.seed}; building and testing in {self.tree.root}")
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) is not signal.SIG_IGN:
                signal.signal(number, signal.default_int_handler)
        try:
            while self.step():
                pass
        except KeyboardInterrupt:
            self.failed.append("(interrupted)")
        finally:
            self.stop()

    def report(self) -> None:
        logs = [log for log in map(self.log_of, self.failed) if log.exists()]
        # Other stages' output may have followed that of a failed one.
        for log in logs * (self.options.jobs > 1):
            print(f"=== the end of {log}", *log.read_text(errors="replace").splitlines()[-60:], "", sep="\n")
        print(" start  elapsed    CPU  result   stage (times are in seconds)", *self.rows, "", sep="\n")
        times = f"{time.monotonic() - self.began:.0f} s ({self.cpu_seconds:.0f} CPU seconds) with LOGD_CI_SEED={self.options.seed}"
        if not self.failed:
            shutil.rmtree(self.scratch, ignore_errors=True)
            print(f"CI passed in {times}")
            return
        # A test's panic follows its brokers' logs, so an excerpt of the output would otherwise lack it.
        for log in logs:
            for panic in re.findall(r"^thread .* panicked at .*\n.*", log.read_text(errors="replace"), re.MULTILINE)[-5:]:
                print(panic[:1000])
        print(f"CI FAILED after {times} in: {' '.join(self.failed)}; logs and data are in {self.scratch}")
