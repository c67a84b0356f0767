"""The stock Kafka modules of Testcontainers start docker/testcontainers on a private Podman service. No image is pulled.

Run pytest through stages/podman_engine.py, after installing the modules: its namespaces have no network.
"""

import contextlib
import os
import pathlib
import sys
import tarfile

import pytest
from confluent_kafka import Consumer, Producer

from applications.programs import Program
from harness import driver
from harness.java import JAVA
from harness.report import DEADLINE
from stages import podman_engine

HERE = pathlib.Path(__file__).parent
IMAGE = "logd-testcontainers"
KRAFT_IMAGE = f"{IMAGE}:7.0.0"  # the Python module takes the tag for Confluent's version
SHELL_PROGRAMS = [pathlib.Path("/bin", name) for name in ("sh", "bash", "sleep", "sed", "cut", "hostname", "mkdir", "chmod", "chown", "ln")]
# Ryuk and the Java module's startup checks need other images.
OFFLINE = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true", "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1",
           "TESTCONTAINERS_CONNECTION_MODE": "docker_host", "OTEL_SDK_DISABLED": "true"}


def write_shell_image(archive, options):
    """Stands in for debian:bookworm-slim, with this machine's programs."""
    with tarfile.open(archive, "w", dereference=True) as files:
        for path in ["/tmp", "/usr/sbin", *SHELL_PROGRAMS, *podman_engine.shared_libraries(*SHELL_PROGRAMS, options.logd, options.logctl)]:
            files.add(path, recursive=False)
    return archive


@pytest.fixture(scope="module")
def engine(options):
    assert os.environ.get(podman_engine.CLIENTS_VARIABLE), __doc__
    home = options.scratch
    Program(home / "package.log", [driver.ROOT / "docker/package", home / "image", "--image-only", "--programs", options.logctl.parent]).start().finish()
    with podman_engine.start(home, pathlib.Path(os.environ[podman_engine.CLIENTS_VARIABLE]), []) as engine:
        engine.run("docker", "load", "-i", *home.glob("image/*-image.tar"))
        engine.run("podman", "import", write_shell_image(home / "shell.tar", options), "localhost/shell")
        engine.run("podman", "build", "--pull-never", "--format=docker", "--network=host", "--build-arg=SHELL_IMAGE=localhost/shell",
                   f"--tag={IMAGE}", f"--tag={KRAFT_IMAGE}", driver.ROOT / "docker/testcontainers")
        yield engine


def assert_serves(bootstrap):
    """The topics exist as soon as the module returns, and a transaction reaches a consumer group."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "test"})
    topics = producer.list_topics(timeout=DEADLINE).topics
    assert {name: len(topic.partitions) for name, topic in topics.items() if not name.startswith("__")} == {"orders": 3, "prices": 1}
    producer.init_transactions(DEADLINE)
    producer.begin_transaction()
    producer.produce("orders", "first")
    producer.commit_transaction(DEADLINE)
    with contextlib.closing(Consumer({"bootstrap.servers": bootstrap, "group.id": "test", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(["orders"])
        assert consumer.poll(DEADLINE).value() == b"first"


@pytest.mark.parametrize(("language", "mode"), [("java", "apache"), ("java", "confluent"), ("go", "kraft"), ("python", "zookeeper"), ("python", "kraft")])
def test_the_module_starts_a_broker(engine, cleanup, tmp_path, language, mode):
    module = driver.install("applications", f"testcontainers-{language}")
    command = {
        "java": [*JAVA, f"-Duser.home={engine.home}", "-cp", module / "*", HERE / "StartContainer.java", mode, IMAGE],
        "go": [module / "testcontainers-go", IMAGE],
        "python": [sys.executable, HERE / "start_container.py", mode, KRAFT_IMAGE if mode == "kraft" else IMAGE],
    }[language]
    program = Program(tmp_path / "module.log", [*command, "orders:3:1,prices:1:1:compact"], engine.environment | OFFLINE | {"PYTHONPATH": str(module)})
    cleanup.callback(program.kill)
    with engine.cleanup(f"{language}-{mode}"):
        program.start().wait_until("the container is ready", lambda: program.reported("bootstrap"))
        assert_serves(*program.reported("bootstrap"))
        program.finish()
        assert not engine.containers()
