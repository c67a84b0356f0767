"""kazoo's own tests, unmodified. Its harness starts three servers for each class with `java`, which here is bin/java."""

import pathlib
import subprocess
from xml.etree import ElementTree

from harness import driver
from zookeeper import servers, suite

# The operations, sessions and watches, and the recipes that most programs use.
CORE = ["test_client.*", "test_connection.*", "test_watchers.*", "test_lock.*", "test_election.*", "test_queue.*", "test_counter.*", "test_build.*"]
# These give a broker five seconds to restart, which a busy disk can exceed at every attempt.
NOT_IN_CORE = [f"test_client.TestClient.test_request_queuing_session_{ending}" for ending in ("expired", "recovered")]


def name_of(node_id: str) -> str:
    """`test_lock.py::TestSemaphore::test_basic` is `test_lock.TestSemaphore.test_basic`."""
    return node_id.replace(".py::", ".").replace("::", ".")


def result_of(case: ElementTree.Element) -> suite.Result:
    for tag, outcome in (("failure", suite.FAILED), ("error", suite.FAILED), ("skipped", suite.SKIPPED)):
        if (element := case.find(tag)) is not None:
            return suite.Result(outcome, element.get("message", ""))
    return suite.Result(suite.PASSED)


def main() -> None:
    parser = suite.parser(__doc__, jobs=4)
    parser.add_argument("--core", dest="only", action="store_const", const=CORE, help="run the part that `.ci/run all` has time for")
    options = driver.parse(parser)
    venv = driver.install("zookeeper", "kazoo")
    [directory] = venv.glob("lib/*/site-packages/kazoo/tests")
    pytest = [f"{venv}/bin/python", "-m", "pytest", "-q", "-c", "/dev/null", "--rootdir", str(directory), "-p", "no:cacheprovider"]
    jars = f"{driver.install('zookeeper', 'zookeeper')}/*" if options.zookeeper else "unused"

    def environment(scratch: pathlib.Path) -> dict[str, str]:
        variables = suite.environment(options, scratch)
        # Each class is a new process: with cached bytecode, only the first one compiles the libraries.
        variables |= {"PYTHONDONTWRITEBYTECODE": "", "CI": "true", "ZOOKEEPER_VERSION": "3.9.6", "ZOOKEEPER_CLASSPATH": jars}
        if not options.zookeeper:
            variables["PATH"] = f"{servers.HERE / 'bin'}:{variables['PATH']}"
        return variables

    listing = subprocess.run([*pytest, "--collect-only", str(directory)], env=environment(options.scratch), stdout=subprocess.PIPE, text=True)
    assert listing.returncode == 0, listing.stdout
    node_ids = {name_of(line): line for line in listing.stdout.splitlines() if "::" in line}

    def run_class(tests: list[str], scratch: pathlib.Path) -> dict[str, suite.Result]:
        report = scratch / "report.xml"
        command = [*pytest, "--timeout=120", f"--junitxml={report}", *(f"{directory}/{node_ids[test]}" for test in tests)]
        suite.run_isolated(command, scratch, environment(scratch))
        results: dict[str, suite.Result] = {}
        for case in ElementTree.parse(report).iter("testcase") if report.exists() else ():
            results.setdefault(f"{case.get('classname')}.{case.get('name')}", result_of(case))
        return results

    suite.run(options, list(node_ids), suite.Expectations(servers.HERE / "kazoo.txt"), run_class, NOT_IN_CORE if options.only is CORE else ())


if __name__ == "__main__":
    main()
