"""`.ci/run cargo ARGUMENT ..`: Cargo in the build tree, so that the merge run reuses what a contributor has built."""

import signal
import subprocess
import sys

from runner.build_tree import BuildTree
from runner.output import OutputRelay


def run_cargo(tree: BuildTree, arguments: list[str]) -> int:
    with tree.locked(), tree.synchronized():
        environment = tree.environment()
        environment.pop("LOGD_CI_CACHE", None)  # brokers read every LOGD_ variable as a setting
        environment.pop("PYTHONPATH", None)
        if sys.stderr.isatty():
            environment.setdefault("CARGO_TERM_COLOR", "always")
        # The same PATH as in the stages, because the first build runs the dependencies' build scripts.
        command = [str(tree.root / ".ci/minimal-path"), "cargo", *arguments]
        cargo = subprocess.Popen(command, cwd=tree.root, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, pass_fds=[tree.lock])
        signal.signal(signal.SIGTERM, lambda *_: cargo.terminate())
        # A terminal sends Ctrl-C to Cargo too, and a broker stops abruptly at a second signal.
        signal.signal(signal.SIGINT, lambda *_: None if sys.stdin.isatty() else cargo.send_signal(signal.SIGINT))
        relays = [OutputRelay(tree, cargo.stdout, sys.stdout.buffer), OutputRelay(tree, cargo.stderr, sys.stderr.buffer)]
        status = cargo.wait()
        for relay in relays:
            relay.drain()
        tree.copy_back()
    return status if status >= 0 else 128 - status
