"""Takes six loaded brokers on limited disks through the manual's maintenance procedures, and reports what applications notice."""

import pathlib
import shutil
import signal
import subprocess
import sys

from drill.deployment import Setup
from drill.execution import Drill, recording
from drill.security import Pki
from drill.steps import STEPS
from harness import driver, releases
from harness.continuous.libraries import LIBRARIES
from harness.namespaces import enter_private_mounts


def main() -> None:
    parser = driver.parser(__doc__)
    parser.add_argument("--compare", action="store_true", help="then run the newest release, whose failures are only reported")
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=list(STEPS), help="run only these")
    parser.add_argument("--restarts", type=int, default=1, metavar="N", help="how many rolling restarts the step `restart` makes")
    parser.add_argument("--all-libraries", action="store_true", help="share the load among all exact libraries, instead of Java and librdkafka")
    parser.add_argument("--secured", action="store_true", help="with mutual TLS and ACLs")
    parser.add_argument("--bandwidth", type=int, default=12, metavar="MB/S", help="of each disk (%(default)s); the load follows it")
    parser.add_argument("--disk", type=int, default=600, metavar="MIB", help="the size of each disk (%(default)s); the retained data follows it")
    parser.add_argument("--deadline", type=int, default=100, metavar="SECONDS", help="after which an operation is unfinished (%(default)s)")
    parser.add_argument("--set", action="append", default=[], metavar="LOGD_NAME=VALUE", help="a variable for the brokers")
    parser.add_argument("--keep", action="store_true", help="keep the logs of a run that passes")
    options = driver.parse(parser)
    tools = driver.install(".", "qemu-system-common")
    builds = {"build": pathlib.Path(options.logd)}
    if options.compare:
        builds["release"] = releases.install(options.scratch / "bin")
    enter_private_mounts()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # unmounts the volumes

    steps = [step for step in STEPS if step in options.steps for _ in range(options.restarts if step == "restart" else 1)]
    topics = [name for name, library in LIBRARIES.items() if library.exact] if options.all_libraries else ["java", "librdkafka"]
    passed, reports = dict.fromkeys(builds, False), []
    for name, logd in builds.items():
        pki = Pki(logd.with_name("logctl"), options.scratch / f"{name}-pki") if options.secured else None
        setup = Setup(logd, tools, options.scratch / name, options.disk << 20, options.bandwidth * 10**6, options.deadline,
                      dict(setting.split("=", 1) for setting in options.set), topics, pki)
        setup.scratch.mkdir()
        title = f"== {name}: {subprocess.check_output([logd, '--version'], text=True).strip()}"
        print(f"{title}; logs in {setup.scratch}")
        reports += ["", title]
        with recording(reports):
            passed[name], report = Drill(setup).run(steps)
            reports.append(report)
    print(*reports, "", "the build passed" if passed["build"] else "the build FAILED", sep="\n")
    if all(passed.values()) and not options.keep:
        shutil.rmtree(options.scratch)
    sys.exit(0 if passed["build"] else 1)


if __name__ == "__main__":
    main()
