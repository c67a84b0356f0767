"""What each client library runs, and the release of Kafka that it is compared on."""

from dataclasses import dataclass

from harness.continuous import libraries

KAFKA, OLD_KAFKA = "kafka-4.4", "kafka-3.9"
PLAIN, TRANSACTIONS, WIDE = "plain", "transactions", "wide"


@dataclass(frozen=True)
class Library:
    name: str
    workloads: tuple[str, ...]
    oracle: str
    idempotent: bool
    records_per_send: int = 2


LIBRARIES = {name: Library(name, (PLAIN,) + (TRANSACTIONS,) * row.transactions + (WIDE,) * (name == "librdkafka"),
                           OLD_KAFKA if row.is_old else KAFKA, row.idempotent) for name, row in libraries.LIBRARIES.items()}
