"""Runs the shell blocks of the README's quick start verbatim, in the repository root.

Private network and mount namespaces keep the default ports free and discard all writes to the checkout.
Needs root and a previous `cargo build --release --bins`.
"""

import argparse
import os
import pathlib
import signal
import subprocess
import sys
import urllib.request

from harness.driver import ROOT
from harness.report import until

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


def blocks() -> list[str]:
    """The shell commands of the README, a block each."""
    parts = (ROOT / "README.md").read_text().split("```")
    return [part.removeprefix("sh\n") for part in parts[1::2] if part.startswith("sh\n")]


def terminal(commands: str, **more: object) -> subprocess.Popen[str]:
    print(commands, flush=True)
    return subprocess.Popen(["bash", "-ec", commands], cwd=ROOT, text=True, start_new_session=True, **more)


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
    first, second, third = blocks()
    broker = terminal(first)
    try:
        until(1800, "the broker is built and ready", lambda: is_ready(broker))
        said = subprocess.run(["bash", "-ec", second], cwd=ROOT, text=True, capture_output=True, timeout=1800)
        print(second, said.stdout, said.stderr, flush=True)
        assert said.returncode == 0, f"a command of the second terminal ended with {said.returncode}"
        assert "world" in said.stdout, "the record did not come back"
    finally:
        if broker.poll() is None:
            os.killpg(broker.pid, signal.SIGINT)  # Ctrl-C
    assert broker.wait(60) in (0, 130), f"the broker ended with {broker.returncode}"
    # The same terminal as before.
    path = next(line for line in second.splitlines() if line.startswith("export PATH"))
    cluster = terminal(f"{path}\n{third}", stdout=subprocess.PIPE)
    said = cluster.communicate(timeout=180)[0]
    print(said)
    assert cluster.returncode == 0, f"a command for three brokers ended with {cluster.returncode}"
    assert "payments" in said, "the topic was not described"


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
