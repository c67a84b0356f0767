"""Applications as processes, and the broker failures that they must survive."""

import pathlib
import re
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from harness.broker import Logd
from harness.process import Process, clean_environment
from harness.report import DEADLINE, until

BURST = 5


class Program(Process):
    """It takes lines of input, and reports results as lines of the form `WORD VALUE`."""

    input_source = subprocess.PIPE

    def __init__(self, log_path: pathlib.Path, arguments: Sequence[object], variables: Mapping[str, str] | None = None) -> None:
        super().__init__(log_path.stem, log_path)
        self.arguments, self.variables = arguments, variables

    def command(self) -> list[str]:
        return list(map(str, self.arguments))

    def environment(self) -> dict[str, str]:
        return clean_environment(self.variables)

    def send(self, line: str) -> None:
        assert self.process and self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def reported(self, word: str) -> list[str]:
        return re.findall(rf"^{word} (\S+)\n", self.log_text(), re.M)

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        def holds() -> object:
            self.assert_alive()
            return condition()
        until(3 * DEADLINE, lambda: f"{what}:\n{self.log_tail()}", holds, pause=0.5)

    def finish(self) -> None:
        """Ends its input, and expects it to succeed."""
        assert self.process
        self.process.communicate(timeout=DEADLINE)
        assert self.process.returncode == 0, self.log_tail()


def kill_each_broker(brokers: Iterable[Logd], write: Callable[[], object], wait_for_output: Callable[[], object]) -> None:
    """Kills each broker in the middle of some writes. The application must process them before the broker returns."""
    for broker in brokers:
        for number in range(2 * BURST):
            write()
            if number == BURST:
                broker.kill()
            time.sleep(0.1)
        wait_for_output()
        broker.start()
        until(DEADLINE, "the restarted broker is ready", broker.ready)
