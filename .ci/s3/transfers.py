"""Uploads and downloads that stop halfway, so that a test can act in the middle of them."""

import contextlib
import http.client
import socket
import urllib.parse
from typing import Any, Self

from harness.report import DEADLINE


class Transfer:
    """One request to a presigned URL. Its socket buffers are small, so the broker cannot get far ahead."""

    def __init__(self, client: Any, operation: str, method: str, bucket: str, key: str) -> None:
        url = urllib.parse.urlsplit(client.generate_presigned_url(operation, {"Bucket": bucket, "Key": key}))
        self.connection = http.client.HTTPConnection(url.netloc, timeout=DEADLINE)
        self.connection.connect()
        for buffer in [socket.SO_RCVBUF, socket.SO_SNDBUF]:
            self.connection.sock.setsockopt(socket.SOL_SOCKET, buffer, 128 << 10)
        self.connection.putrequest(method, f"{url.path}?{url.query}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def is_established(self) -> bool:
        """False once the broker's FIN or RST has arrived."""
        established = 1  # The first byte of Linux's `struct tcp_info` is the connection's state.
        return bool(self.connection.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == established)


class Upload(Transfer):
    def __init__(self, client: Any, bucket: str, key: str, content: bytes, pause_at: int) -> None:
        super().__init__(client, "put_object", "PUT", bucket, key)
        self.key, self.rest = key, memoryview(content)[pause_at:]
        self.connection.putheader("Content-Length", str(len(content)))
        self.connection.endheaders(content[:pause_at])

    def finish(self) -> int | None:
        """The response's status, or None if the connection broke."""
        with contextlib.suppress(ConnectionError):
            self.connection.send(self.rest)
        try:
            return self.connection.getresponse().status
        except ConnectionError:
            return None


class Download(Transfer):
    def __init__(self, client: Any, bucket: str, key: str, content: bytes) -> None:
        super().__init__(client, "get_object", "GET", bucket, key)
        self.content = content
        self.connection.endheaders()
        self.response = self.connection.getresponse()
        assert self.response.status == 200, f"status {self.response.status}: {self.response.read()!r}"
        self.received = self.response.read(1)

    def finish(self) -> bool:
        """Returns whether the download is complete. Even if it breaks off, it must have delivered only the right bytes."""
        try:
            assert self.received + self.response.read() == self.content, "a complete download has the wrong content"
        except http.client.IncompleteRead as error:
            assert self.content.startswith(self.received + error.partial), "a broken download delivered wrong bytes"
            return False
        except ConnectionError:
            return False
        return True
