"""Logs in with MIT's GSSAPI library, and prints the messages that it sent and the broker's error as JSON.

It is a program so that each login can have its own ticket cache and clock. Usage: gss_client.py PORT SERVICE [mutual] [raw]
"""

import ctypes
import json
import socket
import struct
import sys
from collections.abc import Callable

from harness.ports import HOST
from harness.report import DEADLINE

METADATA, SASL_HANDSHAKE, SASL_AUTHENTICATE = 3, 17, 36
MUTUAL, SEQUENCE, INTEGRITY = 2, 8, 32


class LoginFailed(Exception):
    pass


class SaslConnection:
    """With `raw`, messages follow SaslHandshake version 0 without requests around them."""

    def __init__(self, port: int, raw: bool = False) -> None:
        self.socket, self.raw = socket.create_connection((HOST, port), DEADLINE), raw
        self.reader = self.socket.makefile("rb")
        self.sent: list[str] = []
        assert self.request(SASL_HANDSHAKE, 0 if raw else 1, b"\0\6GSSAPI")[:2] == b"\0\0"

    def write(self, frame: bytes) -> None:
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)

    def read(self) -> bytes:
        if not (size := self.reader.read(4)):
            raise LoginFailed("disconnected")
        return self.reader.read(int.from_bytes(size))

    def request(self, api: int, version: int, body: bytes) -> bytes:
        self.write(struct.pack(">hhih", api, version, 7, -1) + body)
        response = self.read()
        assert response[:4] == b"\0\0\0\7", response
        return response[4:]

    def send(self, message: bytes, is_last: bool = False) -> bytes:
        self.sent.append(message.hex())
        if self.raw:
            self.write(message)
            return b"" if is_last else self.read()
        response = self.request(SASL_AUTHENTICATE, 0, struct.pack(">i", len(message)) + message)
        code, length = struct.unpack_from(">hh", response)
        if code:
            raise LoginFailed(f"{code}: {response[4:4 + length].decode()}")
        return response[8 + max(length, 0):]


class Buffer(ctypes.Structure):
    _fields_ = [("length", ctypes.c_size_t), ("value", ctypes.POINTER(ctypes.c_char))]


def log_in(service: str, mutual: bool, send: Callable[[bytes, bool], bytes]) -> None:
    library, output = ctypes.CDLL("libgssapi_krb5.so.2"), Buffer()
    name, context, out = ctypes.c_void_p(), ctypes.c_void_p(), ctypes.byref(output)

    def call(function: str, *arguments: object) -> bytes:
        minor = ctypes.c_int32()
        converted = [ctypes.byref(Buffer(len(each), ctypes.create_string_buffer(each))) if isinstance(each, bytes) else each for each in arguments]
        major = library[function](ctypes.byref(minor), *converted)
        assert major in (0, 1), f"{function}: status {major:#x}, {minor.value}"
        return ctypes.string_at(output.value, output.length)

    def step(token: bytes) -> bytes:
        flags = SEQUENCE | INTEGRITY | (MUTUAL if mutual else 0)
        return send(call("gss_init_sec_context", None, ctypes.byref(context), name, None, flags, 0, None, token, None, out, None, None), False)

    call("gss_import_name", service.encode(), None, ctypes.byref(name))
    offer = step(step(b"")) if mutual else step(b"")
    assert call("gss_unwrap", context, offer, out, None, None) == b"\1\0\0\0"
    send(call("gss_wrap", context, 0, 0, b"\1\0\0\0another-user", None, out), True)


if __name__ == "__main__":
    connection, error = SaslConnection(int(sys.argv[1]), "raw" in sys.argv), None
    try:
        log_in(sys.argv[2], "mutual" in sys.argv, connection.send)
        connection.request(METADATA, 1, bytes(4))
    except LoginFailed as failure:
        error = str(failure)
    print(json.dumps({"sent": connection.sent, "error": error}))
