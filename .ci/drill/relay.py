"""Builds and runs relay.go."""

import os
import pathlib
import socket
import subprocess

from harness.driver import build_once, key_of
from harness.ports import HOST, free_port
from harness.process import Process
from harness.report import DEADLINE

SOURCE = pathlib.Path(__file__).with_suffix(".go")
ROUND_TRIP_MS = 20


class Relay(Process):
    def __init__(self, tools: pathlib.Path, home: pathlib.Path, target: int, round_trip_ms: int = ROUND_TRIP_MS) -> None:
        super().__init__("the relay", home / "relay.log")
        self.address, self.target, self.counter = f"{HOST}:{free_port()}", target, free_port()
        self.round_trip_ms = round_trip_ms
        self.binary = tools / f"relay-{key_of([SOURCE])}"
        go = {**os.environ, "GOCACHE": str(tools / "go/built"), "GOPROXY": "off", "CGO_ENABLED": "0"}
        build_once(self.binary, lambda: subprocess.run(["go", "build", "-o", self.binary, SOURCE], env=go, check=True))

    def command(self) -> list[str]:
        return [str(self.binary), f"-listen={self.address}", f"-target={HOST}:{self.target}", f"-counter={HOST}:{self.counter}",
                f"-delay={self.round_trip_ms / 2}ms"]

    def environment(self) -> dict[str, str]:
        return {**os.environ, "GOMAXPROCS": "1"}

    def received_bytes(self) -> int:
        with socket.create_connection((HOST, self.counter), DEADLINE) as connection, connection.makefile() as response:
            return int(response.read())
