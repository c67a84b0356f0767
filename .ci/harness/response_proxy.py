"""A proxy in front of one broker that loses or changes chosen responses. The broker must advertise the proxy's address."""

import contextlib
import socket
import struct
import threading
from collections.abc import Callable, Iterator

from harness.ports import HOST, free_port

# Takes a request's API key and its response. Returns what the client gets, or None to close the connection.
Fault = Callable[[int, bytes], bytes | None]


def forward(source: socket.socket, target: socket.socket, change: Callable[[bytes], bytes | None]) -> None:
    with contextlib.suppress(OSError), source.makefile("rb") as stream:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while len(size := stream.read(4)) == 4:
            frame = stream.read(int.from_bytes(size))
            if len(frame) < int.from_bytes(size) or (changed := change(frame)) is None:
                break
            target.sendall(len(changed).to_bytes(4) + changed)
    for side in (source, target):
        with contextlib.suppress(OSError):
            side.shutdown(socket.SHUT_RDWR)


class ResponseProxy:
    def __init__(self, broker_port: int) -> None:
        self.broker_port = broker_port
        self.listener = socket.create_server((HOST, free_port()))
        self.address = f"{HOST}:{self.listener.getsockname()[1]}"
        self.fault: Fault | None = None
        self.change_request: Callable[[int, bytes], bytes] = lambda _, frame: frame
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        api_keys: dict[bytes, int] = {}  # by correlation id

        def on_request(frame: bytes) -> bytes:
            api_key = api_keys[frame[4:8]] = struct.unpack_from(">h", frame)[0]
            return self.change_request(api_key, frame)

        def on_response(frame: bytes) -> bytes | None:
            api_key, fault = api_keys.pop(frame[:4]), self.fault
            return fault(api_key, frame) if fault else frame

        with contextlib.suppress(OSError), client, socket.create_connection((HOST, self.broker_port)) as broker:
            requests = threading.Thread(target=forward, args=(client, broker, on_request), daemon=True)
            requests.start()
            forward(broker, client, on_response)
            requests.join()

    @contextlib.contextmanager
    def injecting(self, fault: Fault) -> Iterator[None]:
        self.fault = fault
        try:
            yield
        finally:
            self.fault = None

    @contextlib.contextmanager
    def once(self, api_key: int, containing: bytes = b"", change: Callable[[bytes], bytes | None] = lambda _: None) -> Iterator[None]:
        """Loses or changes the first such response, and fails if there was none."""
        used = threading.Lock()

        def fault(key: int, frame: bytes) -> bytes | None:
            return change(frame) if key == api_key and containing in frame and used.acquire(blocking=False) else frame

        with self.injecting(fault):
            yield
        assert used.locked(), f"no response of API {api_key} met the fault"
