"""The OpenID provider of the tests, on loopback. Clients get their tokens over HTTP; brokers get its keys over HTTPS."""

import dataclasses
import json
import pathlib
import secrets
import signal
import subprocess

from harness.ports import HOST, free_port
from harness.report import DEADLINE, until

HERE = pathlib.Path(__file__).resolve().parent
AUDIENCE = "kafka"


@dataclasses.dataclass(frozen=True)
class TokenProfile:
    """The tokens that one OAuth client gets."""

    algorithm: str = "RS256"
    seconds: int = 3600
    audience: str = AUDIENCE


class Provider:
    def __init__(self, scratch: pathlib.Path, certificate: pathlib.Path, clients: dict[str, TokenProfile]) -> None:
        """`certificate` is a directory that `logctl ca issue` made."""
        port, tls_port = free_port(), free_port()
        self.issuer = f"https://localhost:{tls_port}"
        self.token_url = f"http://{HOST}:{port}/token"
        self.secret = f"secret-{secrets.token_hex(12)}"
        self.log_path = scratch / "provider.log"
        self.settings = {
            "modules": subprocess.check_output([HERE / "install"], text=True).strip(),
            "issuer": self.issuer, "port": port, "tlsPort": tls_port, "secret": self.secret,
            "cert": str(certificate / "tls.crt"), "key": str(certificate / "tls.key"),
            "clients": {name: dataclasses.asdict(profile) for name, profile in clients.items()},
        }
        self.start()

    def start(self) -> None:
        """Starts the provider with new signing keys."""
        with self.log_path.open("wb") as log:
            self.process = subprocess.Popen(["node", str(HERE / "provider.mjs"), json.dumps(self.settings)], stdout=log, stderr=log)
        until(DEADLINE, "the provider listens", self.is_listening)

    def is_listening(self) -> bool:
        assert self.process.poll() is None, f"the provider exited: {self.log_path.read_text()}"
        return "listening" in self.log_path.read_text()

    def hang(self) -> None:
        """The provider accepts connections and answers nothing, until it is stopped."""
        self.process.send_signal(signal.SIGSTOP)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
