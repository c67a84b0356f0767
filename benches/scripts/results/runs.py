"""Runs a section, and saves what it printed together with the build and the machine that it measured."""

import dataclasses
import datetime
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from harness import driver
from harness.process import clean_environment

from results.sections import Section

# On its first run, a section may download Kafka, ZooKeeper or boto3, and compile its load generator.
SETUP_MINUTES = 5
TIMED_OUT = 124


class SectionFailed(Exception):
    pass


@dataclass(frozen=True)
class Setup:
    """Figures may share a page only if all of this is equal."""

    build: str
    machine: str
    scale: float

    @staticmethod
    def detect(logd: Path, scratch: Path, scale: float) -> Setup:
        model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
        cores = f"{os.process_cpu_count()} cores ({model[1] if model else os.uname().machine})"
        memory = f"{os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGE_SIZE') / 2**30:.0f} GiB of memory"
        filesystem = subprocess.check_output(["df", "--output=fstype", scratch], text=True).split()[-1]
        return Setup(subprocess.check_output([logd, "--version"], text=True).strip(), f"{cores}, {memory}, {filesystem}", scale)


@dataclass(frozen=True)
class Run:
    setup: Setup
    date: str
    minutes: float
    printed: str

    def save(self, out: Path) -> None:
        (out / "run.json").write_text(json.dumps(dataclasses.asdict(self), indent=2))

    @staticmethod
    def load(out: Path) -> Run | None:
        if not (out / "run.json").exists():
            return None
        fields = json.loads((out / "run.json").read_text())
        return Run(**fields | {"setup": Setup(**fields["setup"])})


def measure(section: Section, setup: Setup, logd: Path, scratch: Path, out: Path) -> Run:
    """Replaces the directory `out`, which gets the command's output, its progress and, after a failure, the servers' logs."""
    shutil.rmtree(out, ignore_errors=True)
    out.mkdir(parents=True)
    minutes_max = SETUP_MINUTES + 4 * section.minutes * max(1, setup.scale)
    # Every command stops its own servers on SIGINT.
    deadline = ["timeout", "--foreground", "--signal=INT", "--kill-after=1m", f"{minutes_max}m"]
    began = time.monotonic()
    with tempfile.TemporaryDirectory(dir=scratch) as home, open(out / "output.md", "w") as output, open(out / "progress.log", "w") as progress:
        paths = {"logd": logd, "python": driver.CI / "python", "scripts": driver.ROOT / "benches/scripts", "scratch": home, "out": out}
        command = [word.format_map(paths) for word in shlex.split(section.command)]
        environment = clean_environment({"PATH": f"{logd.parent}:{os.environ['PATH']}", "TMPDIR": home})
        os.sync()  # Otherwise the previous section's deleted files would slow this one down.
        status = subprocess.run([*deadline, *command], env=environment, stdout=output, stderr=progress).returncode
        if status not in section.statuses:
            for log in Path(home).rglob("*.log"):
                if not log.stem.isdecimal():  # a segment
                    shutil.copy(log, out / "-".join(log.relative_to(home).parts))
            raise SectionFailed(f"it did not finish within {minutes_max:g} minutes" if status == TIMED_OUT else f"it exited with {status}")
    return Run(setup, datetime.date.today().isoformat(), (time.monotonic() - began) / 60, (out / "output.md").read_text())
