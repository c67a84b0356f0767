"""The merge run's part of the comparison, on logd alone: cells that have no race and no failure on Kafka. Pauses are not judged."""

import dataclasses

import pytest

from events.admin import Admin
from events.catalog import EVENTS
from events.libraries import LIBRARIES, PLAIN, TRANSACTIONS
from events.systems import LOGD, running
from harness.report import DEADLINE


def library(name, workloads=(PLAIN,), **changes):
    return dataclasses.replace(LIBRARIES[name], workloads=workloads, **changes)


@pytest.fixture
def failures(options, tmp_path):
    """Runs an event, and returns the cells that have failures."""
    def run(event, *libraries):
        with running(LOGD, options.logd, options.scratch) as cluster:
            cells = EVENTS[event].run(Admin(cluster), libraries, tmp_path / "clients", DEADLINE)
        return {name: (cell.failures, cell.errors) for name, cell in cells.items() if cell.failures}
    return run


def test_expired_producers_continue(failures):
    assert failures("none", library("kafkajs"), library("aiokafka"), library("librdkafka", (PLAIN, TRANSACTIONS))) == {}


def test_producers_continue_after_a_first_record_that_is_too_large(failures):
    assert failures("too-large", library("kafkajs"), library("aiokafka"), library("librdkafka")) == {}


def test_clients_follow_a_leadership_transfer(failures):
    # On any broker, platformatic repeats a send forever if its records had one leader and now have two.
    assert failures("transfer", library("librdkafka"), library("platformatic", records_per_send=1)) == {}
