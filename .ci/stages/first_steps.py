"""Runs the shell blocks of the README's quick start verbatim, in the repository root, and checks the output that it shows.

Private network and mount namespaces keep the default ports free and discard all writes to the checkout.
Needs root and a previous `cargo build-debug`.
"""

import argparse
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import urllib.request
from itertools import groupby

from harness.driver import ROOT
from harness.report import until

from stages.manual_output import missing_line
from stages.manual_shell import commands_of, on_terminal

# A checkout that takes writes and keeps none; its target folder may be elsewhere.
SET_APART = """
set -e
ip link set lo up
memory=$(mktemp -d) && mount -t tmpfs tmpfs "$memory" && mkdir "$memory/new" "$memory/work"
target=$(mktemp -d) && mount --bind "$TARGET" "$target"
mount -t overlay -o "lowerdir=$ROOT,upperdir=$memory/new,workdir=$memory/work" overlay "$ROOT"
mkdir -p "$ROOT/target" && mkdir "$memory/built" "$memory/built-work"
mount -t overlay -o "lowerdir=$target,upperdir=$memory/built,workdir=$memory/built-work" overlay "$ROOT/target"
cd "$ROOT" && exec "$@"
"""


def blocks() -> list[tuple[str, str]]:
    """The README's shell blocks, each with the output that it shows."""
    by_block = groupby(commands_of(ROOT / "README.md"), key=lambda command: (command.block, command.output))
    return [("\n".join(command.text for command in commands), output or "") for (_, output), commands in by_block]


def check_output(expected: str, printed: str) -> None:
    assert expected, "the README shows no output for these commands"
    line = missing_line(expected, printed)
    assert line is None, f"the output lacks the README's line '{line}'"


def run_block(commands: str, expected: str, timeout: float) -> None:
    print(commands, flush=True)
    status, printed = on_terminal(commands, os.environ | {"PWD": str(ROOT), "NO_COLOR": "1"}, None, timeout)
    print(printed, flush=True)
    assert status == 0, f"a command ended with {status}"
    check_output(expected, printed)


def is_ready(broker: subprocess.Popen[str]) -> bool:
    if broker.poll() is not None:
        sys.exit(f"the README's first command exited with {broker.returncode}")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open("http://127.0.0.1:9644/readyz", timeout=10):
            return True
    except OSError:
        return False


def type_all() -> None:
    (start, banner), (second, second_output), (third, third_output) = blocks()
    print(start, flush=True)
    with tempfile.NamedTemporaryFile("r") as log:
        broker = subprocess.Popen(["bash", "-ec", start], cwd=ROOT, text=True, start_new_session=True, stdout=log, stderr=log)
        try:
            until(1800, "the broker is built and ready", lambda: is_ready(broker))
            run_block(second, second_output, 1800)
        finally:
            if broker.poll() is None:
                os.killpg(broker.pid, signal.SIGINT)  # Ctrl-C
            printed = pathlib.Path(log.name).read_text()
            print(printed, flush=True)
    assert broker.wait(60) in (0, 130), f"the broker ended with {broker.returncode}"
    check_output(banner, printed)
    # The same terminal as before.
    path = next(line for line in second.splitlines() if line.startswith("export PATH"))
    run_block(f"{path}\n{third}", third_output, 180)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--logd", required=True, help="a binary in the folder that cargo built into")
    parser.add_argument("--tools", help="unused: every driver is given it")
    parser.add_argument("--scratch", help="unused too")
    options = parser.parse_args()
    if os.environ.get("APART"):
        type_all()
        print("the README's first commands work")
        return
    target = pathlib.Path(options.logd).resolve().parent.parent
    environment = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    environment |= {"ROOT": str(ROOT), "TARGET": str(target), "APART": "1", "CARGO_NET_OFFLINE": "true"}
    apart = ["unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "bash", "-c", SET_APART, "bash", sys.executable, *sys.argv]
    sys.exit(subprocess.run(apart, env=environment).returncode)


if __name__ == "__main__":
    main()
