"""What each client library runs, and the release of Kafka that it is compared on."""

from dataclasses import dataclass, replace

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
    has_rack: bool = False  # its consumers are in the rack of a follower
    group_protocol: str = ""

    @property
    def program(self) -> libraries.Library:
        return libraries.LIBRARIES[self.name.removesuffix("-rack").removesuffix("-848")]

    def settings(self, rack: str) -> dict[str, str]:
        return ({"client.rack": rack} if self.has_rack else {}) | ({"group.protocol": self.group_protocol} if self.group_protocol else {})


LIBRARIES = {name: Library(name, (PLAIN,) + (TRANSACTIONS,) * row.transactions + (WIDE,) * (name == "librdkafka"),
                           OLD_KAFKA if row.is_old else KAFKA, row.idempotent) for name, row in libraries.LIBRARIES.items()}
LIBRARIES |= {f"{name}-rack": replace(LIBRARIES[name], name=f"{name}-rack", workloads=(PLAIN,), has_rack=True) for name in ("java", "librdkafka", "kafkajs")}
LIBRARIES |= {f"{name}-848": replace(LIBRARIES[name], name=f"{name}-848", workloads=(PLAIN,), group_protocol="consumer") for name in ("java", "librdkafka")}
