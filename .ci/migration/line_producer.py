"""Writes the lines of its input with librdkafka. Usage: line_producer.py SETTINGS-AS-JSON TOPIC BOOTSTRAP"""

import json
import sys

from confluent_kafka import Producer

from harness.report import DEADLINE

if __name__ == "__main__":
    settings, topic, bootstrap = sys.argv[1:]
    producer = Producer(json.loads(settings) | {"bootstrap.servers": bootstrap, "enable.idempotence": True})
    errors: list[object] = []
    for line in sys.stdin:
        producer.produce(topic, line.strip(), on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(DEADLINE) == 0 and not any(errors), errors
