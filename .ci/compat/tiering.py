"""Tiered storage during an upgrade from a release below feature level 13."""

import pathlib
import struct
from typing import Any

from confluent_kafka import Producer

import kit
from harness.report import DEADLINE, until
from harness.wire import CREATE_TOPICS, Reader, array, string

LEVEL = 13
TOPIC = "upgraded-tiered"


def settings(bucket: pathlib.Path) -> dict[str, str]:
    """Builds below that level do not know them."""
    return {"LOGD_REMOTE__URL": bucket.as_uri(), "LOGD_REMOTE__UPLOAD_INTERVAL_MS": "200"}


def create_topic(broker: Any, enabled: str) -> tuple[int, str | None]:
    """The error code and message of this very broker; a stock client would choose one itself."""
    topic = string(TOPIC) + struct.pack(">ih", 1, 3) + array([]) + array([string(enabled) + string("true")])
    response = Reader(kit.ask(broker.kafka, CREATE_TOPICS, 2, array([topic]) + struct.pack(">ib", 30_000, 0)))
    response.unpack("ii")  # throttle time and number of topics
    response.string()
    return response.number("h"), response.string()


def check_refused(cluster: Any, broker: Any) -> None:
    for setting in ("remote.storage.enable", "logd.backup.enable"):
        code, message = create_topic(broker, setting)
        assert code and f"feature level {LEVEL}" in str(message), f"{setting}: error code {code}: {message}"
    assert not any(cluster.bucket.iterdir()), "the bucket is in use already"


def check_usable(cluster: Any) -> None:
    until(DEADLINE, "the broker knows the level", lambda: "feature level" not in str(create_topic(cluster.brokers[0], "remote.storage.enable")))
    producer = Producer(kit.client_options(cluster.bootstrap))
    producer.produce(TOPIC, b"uploaded")
    assert producer.flush(DEADLINE) == 0
    until(DEADLINE, "the bucket has a data object", lambda: any(cluster.bucket.glob("*/*/0/data/*")))
