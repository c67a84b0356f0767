"""A ZooKeeper client without validation or retries, which can send what client libraries would reject.

A request is a tuple of the operation's name and its fields in wire order.
"""

import itertools
import socket
import ssl
import struct
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from harness.ports import HOST
from harness.report import DEADLINE
from harness.wire import Reader

Request = tuple[Any, ...]
OPEN_ACL = ((31, "world", "anyone"),)
NOTIFICATION_XID = -1
# A session sends no pings, so it must outlast a test's pauses.
SESSION_TIMEOUT_MS = 600_000
FIXED_XIDS = {"auth": -4, "setWatches": -8, "setWatches2": -8}
ERRORS = {
    0: "ok", -2: "RuntimeInconsistency", -5: "MarshallingError", -6: "Unimplemented", -8: "BadArguments", -101: "NoNode", -102: "NoAuth",
    -103: "BadVersion", -108: "NoChildrenForEphemerals", -110: "NodeExists", -111: "NotEmpty", -112: "SessionExpired", -114: "InvalidACL",
    -115: "AuthFailed", -121: "NoWatcher",
}
EVENTS = {1: "created", 2: "deleted", 3: "changed", 4: "children"}


class Stat(NamedTuple):
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    owner: int
    length: int
    children: int
    pzxid: int


def buffer(value: bytes | str | None) -> bytes:
    if value is None:
        return struct.pack(">i", -1)
    data = value.encode() if isinstance(value, str) else value
    return struct.pack(">i", len(data)) + data


def vector(items: Sequence[Any] | None, encode: Callable[[Any], bytes]) -> bytes:
    return struct.pack(">i", -1) if items is None else struct.pack(">i", len(items)) + b"".join(map(encode, items))


def read_buffer(reader: Reader) -> bytes | None:
    length = reader.number("i")
    return None if length < 0 else bytes(reader.take(length))


def read_string(reader: Reader) -> str | None:
    data = read_buffer(reader)
    if data is None:
        return None
    # ZooKeeper encodes each half of a surrogate pair by itself, as CESU-8 does.
    return data.decode(errors="surrogatepass").encode("utf-16", "surrogatepass").decode("utf-16")


def read_acl(reader: Reader) -> list[tuple[Any, ...]]:
    """Sorts neighbors with the same permissions and scheme, because `auth` becomes a session's identities in no particular order."""
    entries = reader.array(lambda: (reader.number("i"), read_string(reader), read_string(reader)))
    return [entry for _, run in itertools.groupby(entries, lambda entry: entry[:2]) for entry in sorted(run)]


def encode_multi(requests: Sequence[Request]) -> bytes:
    return b"".join(struct.pack(">i?i", OPERATIONS[r[0]][0], False, -1) + encode_fields(r) for r in requests) + struct.pack(">i?i", -1, True, -1)


def read_multi(reader: Reader) -> list[Any]:
    results: list[Any] = []
    while True:
        code, done, error = struct.unpack(">i?i", reader.take(9))
        if done:
            return results
        if code == -1:
            results.append(("error", error_name(error), error_name(reader.number("i"))))
        else:
            name = next(name for name, operation in OPERATIONS.items() if operation[0] == code)
            results.append((name, *read_fields(name, reader)))


FIELD_ENCODERS: dict[str, Callable[[Any], bytes]] = {
    "s": buffer,
    "i": struct.Struct(">i").pack,
    "q": struct.Struct(">q").pack,
    "?": struct.Struct("?").pack,
    "S": lambda strings: vector(strings, buffer),
    "A": lambda acl: vector(acl, lambda entry: struct.pack(">i", entry[0]) + buffer(entry[1]) + buffer(entry[2])),
    "M": encode_multi,
}
# The order of children, of ephemeral nodes and of identities is unspecified.
FIELD_READERS: dict[str, Callable[[Reader], Any]] = {
    "s": read_string,
    "b": read_buffer,
    "i": lambda reader: reader.number("i"),
    "S": lambda reader: sorted(reader.array(lambda: read_string(reader))),
    "I": lambda reader: sorted(reader.array(lambda: (read_string(reader), read_string(reader)))),
    "A": read_acl,
    "T": lambda reader: Stat(*struct.unpack(">qqqqiiiqiiq", reader.take(68))),
    "M": read_multi,
}
# Each operation's code, request fields and response fields.
OPERATIONS = {
    "create": (1, "ssAi", "s"), "delete": (2, "si", ""), "exists": (3, "s?", "T"), "getData": (4, "s?", "bT"), "setData": (5, "ssi", "T"),
    "getACL": (6, "s", "AT"), "setACL": (7, "sAi", "T"), "getChildren": (8, "s?", "S"), "sync": (9, "s", "s"), "getChildren2": (12, "s?", "ST"),
    "check": (13, "si", ""), "multi": (14, "M", "M"), "create2": (15, "ssAi", "sT"), "checkWatches": (17, "si", ""),
    "removeWatches": (18, "si", ""), "createContainer": (19, "ssAi", "sT"), "createTTL": (21, "ssAiq", "sT"), "multiRead": (22, "M", "M"),
    "auth": (100, "iss", ""), "setWatches": (101, "qSSS", ""), "getEphemerals": (103, "s", "S"), "getAllChildrenNumber": (104, "s", "i"),
    "setWatches2": (105, "qSSSSS", ""), "addWatch": (106, "si", "i"), "whoAmI": (107, "", "I"), "closeSession": (-11, "", ""),
}


def encode_fields(request: Request) -> bytes:
    return b"".join(FIELD_ENCODERS[kind](field) for kind, field in zip(OPERATIONS[request[0]][1], request[1:], strict=True))


def read_fields(name: str, reader: Reader) -> list[Any]:
    return [FIELD_READERS[kind](reader) for kind in OPERATIONS[name][2]]


def error_name(code: int) -> str:
    return ERRORS.get(code, str(code))


class Session:
    """One session. A response is a tuple of the error's name and the fields; notifications collect in `events`."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.tls = tls
        self.id, self.password = 0, bytes(16)
        self.xid = self.last_zxid = 0
        self.events: list[tuple[str, str | None]] = []
        self.connect(port)

    def __enter__(self) -> Session:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def connect(self, port: int) -> None:
        """Opens the session, or resumes it on a new connection."""
        self.socket = socket.create_connection((HOST, port), DEADLINE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls:
            self.socket = self.tls.wrap_socket(self.socket, server_hostname=HOST)
        self.socket.sendall(buffer(struct.pack(">iqiq", 0, self.last_zxid, SESSION_TIMEOUT_MS, self.id) + buffer(self.password) + b"\0"))
        reader = self.read_frame()
        _, timeout, self.id = struct.unpack(">iiq", reader.take(16))
        assert timeout > 0, "the session has expired"
        self.password = reader.bytes()

    def close(self) -> None:
        self.pipeline([("closeSession",)])
        self.socket.close()

    def read_exactly(self, length: int) -> bytes:
        data = b""
        while len(data) < length:
            more = self.socket.recv(length - len(data))
            if not more:
                raise ConnectionError("the server closed the connection")
            data += more
        return data

    def read_frame(self) -> Reader:
        return Reader(self.read_exactly(int.from_bytes(self.read_exactly(4))))

    def read_response(self, name: str, expected_xid: int) -> tuple[Any, ...]:
        while True:
            reader = self.read_frame()
            xid, zxid, error = struct.unpack(">iqi", reader.take(16))
            if xid != NOTIFICATION_XID:
                break
            kind, _ = struct.unpack(">ii", reader.take(8))
            self.events.append((EVENTS.get(kind, str(kind)), read_string(reader)))
        assert xid == expected_xid, f"the response to {name} has xid {xid}, not {expected_xid}"
        self.last_zxid = max(self.last_zxid, zxid)
        fields = read_fields(name, reader) if error == 0 else []
        return (error_name(error), *fields)

    def pipeline(self, requests: Sequence[Request]) -> list[tuple[Any, ...]]:
        """Sends all requests at once. If the connection ends, the last response is `("disconnected",)`."""
        xids = [FIXED_XIDS.get(request[0], self.xid + number) for number, request in enumerate(requests, 1)]
        self.xid += len(requests)
        frames = [buffer(struct.pack(">ii", xid, OPERATIONS[r[0]][0]) + encode_fields(r)) for xid, r in zip(xids, requests, strict=True)]
        responses = []
        try:
            self.socket.sendall(b"".join(frames))
            for xid, request in zip(xids, requests, strict=True):
                responses.append(self.read_response(request[0], xid))
        except ConnectionError:
            responses.append(("disconnected",))
        return responses

    def call(self, *request: Any) -> list[Any]:
        """The response fields of a request that must succeed."""
        [(error, *fields)] = self.pipeline([request])
        assert error == "ok", f"{request}: {error}"
        return fields

    def children(self, path: str) -> list[str]:
        """Empty if the node does not exist."""
        [(error, *fields)] = self.pipeline([("getChildren", path, False)])
        assert error in ("ok", "NoNode"), f"getChildren {path}: {error}"
        return list(fields[0]) if fields else []
