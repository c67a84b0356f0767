"""Every event on logd alone, with the idempotent producers that have no fault of their own. No record may be lost or stored twice."""

import pytest

from events.admin import Admin
from events.catalog import EVENTS
from events.compare import CLIENT_TIMEOUT
from events.libraries import LIBRARIES
from events.systems import LOGD, running
from events.verdict import DUPLICATED, LOST
from harness.namespaces import enter_private_network

CLIENTS = [LIBRARIES[name] for name in ("java", "librdkafka", "franz-go", "sarama", "aiokafka")]


@pytest.fixture(scope="module")
def admin(options):
    for library in CLIENTS:
        library.program.command()  # installs it, which needs the host's network
    enter_private_network()  # for the packet filter of the vanished host
    with running(LOGD, options.logd, options.scratch) as cluster:
        yield Admin(cluster)


@pytest.mark.parametrize("event", EVENTS)
def test_no_record_is_lost_or_duplicated(admin, event, tmp_path):
    cells = EVENTS[event].run(admin, CLIENTS, tmp_path / "clients", CLIENT_TIMEOUT)
    assert {name: (cell.failures, cell.errors) for name, cell in cells.items() if {LOST, DUPLICATED} & cell.failures.keys()} == {}
