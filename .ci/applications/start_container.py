"""Usage: zookeeper|kraft IMAGE TOPICS. Starts a broker, prints its address, and stops it at the end of the input."""

import sys

from testcontainers.community.kafka import KafkaContainer

mode, image, topics = sys.argv[1:]
container = KafkaContainer(image).with_env("KAFKA_CREATE_TOPICS", topics)
with container.with_kraft() if mode == "kraft" else container as kafka:
    print("bootstrap", kafka.get_bootstrap_server(), flush=True)
    sys.stdin.read()
