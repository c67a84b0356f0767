"""The one launcher of server processes, and logd's command line and environment."""

import os
import pathlib
import signal
import subprocess
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import Self

from harness.report import DEADLINE


def clean_environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """This process's environment, without the caller's own settings and credentials."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("LOGD_", "LOGCTL_", "AWS_"))} | dict(extra or {})


def logd_command(binary: object, data: pathlib.Path, kafka: str, admin: str, rpc: str, seeds: Iterable[str] = ()) -> list[str]:
    command = [str(binary), "--data-dir", str(data), "--kafka-addr", kafka, "--admin-addr", admin, "--rpc-addr", rpc]
    return [*command, "--seed", ",".join(seeds)] if seeds else command


class Process:
    """A server that can be started again and again. It runs in the directory of its log, which holds all of its output."""

    stop_within: float = DEADLINE

    def __init__(self, name: str, log_path: pathlib.Path) -> None:
        self.name, self.log_path = name, log_path
        self.process: subprocess.Popen[bytes] | None = None
        self.starts = 0
        self.expected_end = self.terminating = False

    def command(self) -> Sequence[str]:
        raise NotImplementedError

    def environment(self) -> dict[str, str]:
        return dict(os.environ)

    def start(self) -> Self:
        # It must not outlive a killed driver, and keep its ports and mounts. The signal comes when the starting thread ends.
        guard = ["setpriv", "--pdeathsig", "KILL"] if threading.current_thread() is threading.main_thread() else []
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen([*guard, *self.command()], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            cwd=self.log_path.parent, env=self.environment())
        self.starts += 1
        self.expected_end = self.terminating = False
        return self

    def alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def assert_alive(self) -> None:
        assert self.alive(), f"{self.name} ended with status {self.process and self.process.returncode}:\n{self.log_tail(15)}"

    def send_signal(self, number: int) -> None:
        if self.process:
            self.process.send_signal(number)

    def pause(self) -> None:
        self.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        self.expected_end = True
        if self.process:
            self.process.kill()
            self.process.wait()

    def terminate(self) -> None:
        """Sends SIGTERM, only once: a second one makes logd exit at once."""
        if not self.terminating:
            self.expected_end = self.terminating = True
            self.send_signal(signal.SIGTERM)

    def stop(self, within: float | None = None) -> int | None:
        """Terminates it and returns its exit status; None if it was never started."""
        within = within or self.stop_within
        self.terminate()
        try:
            return self.process.wait(within) if self.process else None
        except subprocess.TimeoutExpired:
            self.kill()
            raise AssertionError(f"{self.name} did not stop within {within} s of SIGTERM") from None

    def log_text(self) -> str:
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    def log_tail(self, lines: int = 40) -> str:
        return "\n".join(self.log_text().splitlines()[-lines:])


def stop_all(processes: Sequence[Process]) -> list[int | None]:
    """Terminates all before it waits for one, and returns their exit statuses."""
    for process in processes:
        process.terminate()
    return [process.stop() for process in processes]
