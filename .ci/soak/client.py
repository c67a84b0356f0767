"""Routes single requests. A stock client for each short-lived identity would cost more CPU than the brokers do."""

import contextlib
import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from kafka import errors
from kafka.protocol.metadata import FindCoordinatorRequest, MetadataRequest

from harness.groups import NO_TAGS, Flexible
from harness.report import DEADLINE
from harness.wire import Connection

Partition = tuple[str, int]
GROUP, TRANSACTION = 0, 1
# Besides Kafka's retriable errors: what a client gets that a loaded machine has delayed beyond the short timeouts.
EXPIRED = {
    22: "ILLEGAL_GENERATION", 25: "UNKNOWN_MEMBER_ID", 47: "INVALID_PRODUCER_EPOCH", 49: "INVALID_PRODUCER_ID_MAPPING",
    59: "UNKNOWN_PRODUCER_ID", 90: "PRODUCER_FENCED", 121: "INVALID_RECORD_STATE",
}


class Retry(Exception):
    """The operation may succeed if it starts again."""


def check(api: str, code: int) -> None:
    if code:
        error = errors.for_code(code)
        is_transient = code in EXPIRED or issubclass(error, errors.RetriableError)
        raise (Retry if is_transient else AssertionError)(f"{api} failed with {EXPIRED.get(code, error.message)} ({code})")


def error_codes(message: Any) -> Iterator[int]:
    for name, field in message.fields.items():
        if name.endswith("error_code"):
            yield getattr(message, name)
        elif field.is_struct_array():
            for item in getattr(message, name) or ():
                yield from error_codes(item)


class Client:
    """For one thread. Its connections stay open until they fail, so that state kept per connection can accumulate."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.ports = itertools.cycle(ports)
        self.connections: dict[int, Connection] = {}
        self.leaders: dict[Partition, int] = {}

    def retrying[T](self, operation: Callable[..., T], *arguments: object) -> T:
        deadline, backoff = time.monotonic() + DEADLINE, 0.02
        while True:
            try:
                return operation(*arguments)
            except (Retry, OSError) as error:
                assert time.monotonic() < deadline, f"{operation.__name__} did not succeed within {DEADLINE} s: {error}"
                self.leaders.clear()
                time.sleep(backoff := min(2 * backoff, 2))

    def disconnect(self, port: int) -> None:
        if connection := self.connections.pop(port, None):
            connection.socket.close()

    @contextlib.contextmanager
    def connection(self, port: int) -> Iterator[Connection]:
        if port not in self.connections:
            self.connections[port] = Connection(port, DEADLINE)
        try:
            yield self.connections[port]
        except OSError:
            self.disconnect(port)
            raise

    def call(self, port: int, request: Any, accept: Sequence[int] = ()) -> Any:
        """Sends a request of kafka-python's. Raises for any error code in the response, except the accepted ones."""
        request.with_header(client_id="soak")
        with self.connection(port) as connection:
            connection.send(request.encode(header=True, framed=True))
            data = connection.answer(0).data
        response = request.header.get_response_class().decode(data, header=True)
        for code in set(error_codes(response)).difference(accept):
            check(request.name, code)
        return response

    def call_flexible(self, port: int, api: int, body: bytes) -> Flexible:
        """For version 1 of the APIs that kafka-python lacks. Returns what follows the response's error message."""
        with self.connection(port) as connection:
            response = Flexible(connection.call_raw(api, 1, NO_TAGS + body + NO_TAGS))
        response.number("i")
        check(f"API {api}", response.number("h"))
        response.string()
        return response

    def any_broker(self) -> int:
        return next(self.ports)

    def describe(self, topic: str) -> Any:
        response = self.call(self.any_broker(), MetadataRequest[12]([(None, topic)], False, False))
        ports = {broker.node_id: broker.port for broker in response.brokers}
        for partition in response.topics[0].partitions:
            if partition.leader_id not in ports:
                raise Retry(f"{topic}/{partition.partition_index} has no leader")
            self.leaders[topic, partition.partition_index] = ports[partition.leader_id]
        return response.topics[0]

    def leader(self, partition: Partition) -> int:
        if partition not in self.leaders:
            self.describe(partition[0])
        return self.leaders[partition]

    def coordinator(self, key: str, kind: int = GROUP) -> int:
        return int(self.call(self.any_broker(), FindCoordinatorRequest[2](key, kind)).port)
