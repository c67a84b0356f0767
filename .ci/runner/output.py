"""Passes a command's output on, line by line, with the checkout's paths in place of the build tree's."""

import contextlib
import threading
from typing import IO

from runner.build_tree import BuildTree

LINE_BYTES_MAX = 1 << 20
# A daemon that has left its stage's process group may keep the pipe open.
DRAIN_SECONDS = 10


class OutputRelay(threading.Thread):
    def __init__(self, tree: BuildTree, source: IO[bytes] | None, *sinks: IO[bytes]) -> None:
        assert source, "the command's output is not a pipe"
        super().__init__(daemon=True)
        self.tree, self.source, self.sinks = tree, source, sinks
        self.start()

    def run(self) -> None:
        with self.source:
            while line := self.source.readline(LINE_BYTES_MAX):
                for sink in self.sinks:
                    with contextlib.suppress(BrokenPipeError, ValueError):  # the reader has gone, or the log is closed
                        sink.write(self.tree.with_checkout_paths(line))
                        sink.flush()

    def drain(self) -> None:
        self.join(DRAIN_SECONDS)
