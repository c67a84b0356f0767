"""The options and fixtures of the stages that pytest runs."""

import argparse
import contextlib
import os
import pathlib
from collections.abc import Iterator

import pytest

from harness import driver
from harness.broker import Cluster
from migration.clusters import ClusterClient, wait_equal


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--logd", type=os.path.abspath, required=True, help="the logd binary to test; logctl lies beside it")
    parser.addoption("--seed", type=int, default=1, help="the first seed of generated tests")
    parser.addoption("--seeds", type=int, default=1, help="how many seeds a generated test runs")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "seed" in metafunc.fixturenames:
        given = metafunc.config.option
        metafunc.parametrize("seed", range(given.seed, given.seed + given.seeds))


@pytest.fixture(scope="module")
def options(pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> argparse.Namespace:
    """What the harness takes from a driver's command line."""
    logd, tools = pytestconfig.option.logd, pathlib.Path(os.environ.get("TOOLS") or driver.install("."))
    return argparse.Namespace(logd=logd, logctl=pathlib.Path(logd).with_name("logctl"), tools=tools,
                              scratch=tmp_path_factory.mktemp("servers"), brokers=3, kafka=False)


@pytest.fixture
def cleanup() -> Iterator[contextlib.ExitStack]:
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture
def cluster(options: argparse.Namespace, cleanup: contextlib.ExitStack) -> ClusterClient:
    """Three brokers with default settings, except that they compact without delay."""
    brokers = Cluster(options.logd, options.scratch, settings={"LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "500"})
    cleanup.callback(brokers.assert_no_panic)
    cleanup.callback(brokers.kill)
    brokers.start()
    wait_equal("the number of brokers", lambda: len(brokers.metadata([])["brokers"]), 3)
    return ClusterClient(*brokers.brokers)
