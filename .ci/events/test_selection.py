"""The merge set's part of the comparison: cells that have no failure on Kafka and no race, on logd alone. Pauses are not judged."""

import pytest

from events.admin import Admin
from events.catalog import EVENTS
from events.libraries import LIBRARIES
from events.systems import LOGD, running
from harness.report import DEADLINE


@pytest.fixture(scope="module")
def admin(options):
    with running(LOGD, options.logd, options.scratch) as cluster:
        yield Admin(cluster)


def run(admin, tmp_path, event, *clients):
    return EVENTS[event].run(admin, [LIBRARIES[name] for name in clients], tmp_path / "clients", DEADLINE)


def failures(cells):
    return {name: (cell.failures, cell.errors) for name, cell in cells.items() if cell.failures}


def test_expired_producers_continue(admin, tmp_path):
    assert failures(run(admin, tmp_path, "none", "kafkajs", "aiokafka", "librdkafka", "platformatic")) == {}


def test_clients_follow_a_leadership_transfer(admin, tmp_path):
    cells = run(admin, tmp_path, "transfer", "librdkafka", "platformatic")
    # platformatic's producer can fail on Kafka too, when only some of a broker's partitions move.
    for name in [name for name in cells if name.startswith("platformatic")]:
        cell = cells.pop(name)
        assert not cell.failures.keys() & {"consumer stopped", "missed"}, f"{name}: {cell}"
    assert failures(cells) == {}
