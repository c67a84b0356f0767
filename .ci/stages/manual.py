"""Runs the shell blocks of docs/ against real brokers, checks the output that the pages show, and lists the exempt commands.

Each page has its own processes, a network with only loopback, and system directories that discard writes. Its transcript
and its brokers' logs are in the scratch directory. Needs root.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from harness import driver
from harness.java import java
from harness.namespaces import enter_private_network
from harness.report import Report

from stages import manual_guides, manual_inline, manual_pages, manual_production, manual_runbooks
from stages.manual_pages import HOSTS, PLACEHOLDERS, three_brokers
from stages.manual_shell import Shell, commands_of

DOCS = driver.ROOT / "docs"
GUIDES = manual_guides.SCENARIOS | manual_production.SCENARIOS
SCENARIOS = manual_pages.SCENARIOS | manual_runbooks.SCENARIOS | GUIDES
# The shell stays as PID 1, to reap the brokers of `logctl dev`; when it exits, the kernel kills whatever is left.
NAMESPACE_SETUP = """
set -e
mkdir overlays && mount -t tmpfs tmpfs overlays
for directory in /etc /usr /var/lib; do
  mkdir -p overlays$directory/{upper,work}
  mount -t overlay -o lowerdir=$directory,upperdir=overlays$directory/upper,workdir=overlays$directory/work overlay $directory
done
for directory in /run /etc/logd /var/lib/logd; do mkdir -p $directory; mount -t tmpfs tmpfs $directory; done
cp ../hosts /run/hosts && mount --bind /run/hosts /etc/hosts
"$@"
exit
"""


def install_programs(directory: Path, tools: Path, only_servers: bool) -> None:
    """Everything but logd and logctl. The production guide needs only Debian's servers, and the other guides nothing."""
    servers = Path(subprocess.check_output([driver.CI / "stages/manual-install"], text=True).strip())
    programs = list(servers.glob("usr/*bin/*"))
    if not only_servers:
        programs.append(driver.install("s3", "clients") / "bin/aws")
    for program in programs:
        (directory / program.name).symlink_to(program)
    scripts = {
        "kafka-configs.sh": f'exec {shlex.join(java(tools))} org.apache.kafka.tools.ConfigCommand "$@"',
        # systemctl must run in systemd's namespaces.
        "sudo": 'at=/proc/$(cat /run/systemd-parent.pid)/ns\nexec nsenter --mount=$at/mnt --pid=$at/pid_for_children --wd=. "$@"',
    }
    for name, script in scripts.items():
        (directory / name).write_text(f"#!/bin/sh\n{script}\n")
        (directory / name).chmod(0o755)


def run_page(name: str) -> None:
    """Runs in the page's namespaces and directory."""
    enter_private_network()
    subprocess.run(["ip", "address", "add", "127.0.0.2/8", "dev", "lo"], check=True)  # or librdkafka resolves no host names
    page, home = DOCS / name, Path.cwd()
    environment = {"PATH": f"{home.parent}/bin:{os.environ['PATH']}", "HOME": str(home), "PWD": str(home), "TERM": "xterm", "LANG": "C.UTF-8"}
    environment |= {"NO_COLOR": "1", "AWS_EC2_METADATA_DISABLED": "true"}
    shell = Shell.of(page, environment, dict(PLACEHOLDERS))
    try:
        SCENARIOS.get(name, three_brokers)(shell)
        shell.finish()
        shell.check_outputs()
    except AssertionError as error:
        sys.exit(str(error))


def check_page(name: str, scratch: Path) -> None:
    home = scratch / name.removesuffix(".md").replace("/", "-")
    home.mkdir()
    unshare = ["setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    program = [sys.executable, "-c", f"from stages.manual import run_page; run_page({name!r})"]
    with home.with_suffix(".log").open("w") as transcript:
        result = subprocess.run([*unshare, "bash", "-c", NAMESPACE_SETUP, "bash", *program], cwd=home, stdout=transcript, stderr=subprocess.PIPE, text=True)
    assert result.returncode == 0, f"{result.stderr}see {transcript.name}"
    shutil.rmtree(home)


def select_pages(patterns: list[str]) -> list[str]:
    names = [str(page.relative_to(DOCS)) for page in sorted(DOCS.rglob("*.md")) if page.name != "helm.md"]  # the stage `kubernetes` runs that
    assert SCENARIOS.keys() <= set(names), f"scenarios without a page: {SCENARIOS.keys() - set(names)}"
    for pattern in patterns:
        assert any(re.search(pattern, name) for name in names), f"no page matches '{pattern}'"
    return [name for name in names if any(re.search(pattern, name) for pattern in patterns)]


def main() -> None:
    parser = driver.parser(__doc__)
    parser.add_argument("--tools", help="the directory that .ci/install printed")
    parser.add_argument("--only", nargs="+", action="extend", metavar="REGEX", help="run the pages whose names match one of these")
    parser.add_argument("--guides", action="store_true", help="run the tutorial, the application guides and the production guide")
    options = driver.parse(parser)
    patterns = (options.only or []) + [f"^{re.escape(name)}$" for name in GUIDES if options.guides]
    pages = {name: commands_of(DOCS / name) for name in select_pages(patterns or [""])}
    tools, programs = Path(options.tools or driver.install(".")).resolve(), options.scratch / "bin"
    (options.scratch / "tools").symlink_to(tools)
    programs.mkdir()
    for program in (Path(options.logd), options.logctl):
        (programs / program.name).symlink_to(program)
    if pages.keys() - manual_guides.SCENARIOS.keys():
        install_programs(programs, tools, only_servers=pages.keys() <= {*GUIDES, *manual_runbooks.SCENARIOS})
    (options.scratch / "hosts").write_text(HOSTS)
    report = Report()
    with report.test("manual/inline commands"):
        readmes = [*driver.ROOT.glob("[a-z]*/README.md"), *driver.ROOT.glob("benches/*/README.md")]
        manual_inline.check([*DOCS.rglob("*.md"), driver.ROOT / "README.md", *readmes], programs)
    selected, exempt = [], []
    for name, commands in pages.items():
        selected += [(name, command.block) for command in commands if not command.exemption]
        exempt += [f"docs/{name}:{command.block}: {command.exemption}: {' '.join(command.text.split())}" for command in commands if command.exemption]
        if not all(command.exemption for command in commands):
            with report.test(f"manual/{name}"):
                manual_guides.download_dependencies(name, tools)
                check_page(name, options.scratch)
    print(*exempt, f"{len(selected)} commands in {len(set(selected))} blocks, and {len(exempt)} exempt commands", sep="\n")
    report.finish()


if __name__ == "__main__":
    main()
