"""Apache Kafka's own integration tests, from their jars. Classes in java/replaced start logd where they would start Kafka."""

import argparse
import collections
import concurrent.futures
import dataclasses
import fnmatch
import math
import pathlib
import subprocess
import sys
from collections.abc import Iterable

from harness import driver, java, process
from harness.report import DEADLINE
from zookeeper import suite
from zookeeper.suite import EXCLUDED, FAILED, PASSED, SKIPPED, UNSTABLE, Result

HERE = pathlib.Path(__file__).resolve().parent
EXPECTED = HERE / "expected.txt"
# A JVM's start costs as much as ten tests.
TESTS_PER_JVM = 60
JVM_OPTIONS = [
    "-Xmx1g", "-Xms256m",
    # The replaced classes lack most members of their originals, which the verifier would refuse.
    "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
    *(f"-Dkeystore.pkcs12.{part}IterationCount=1" for part in ("certPbe", "keyPbe", "mac")),
]


@dataclasses.dataclass(frozen=True)
class Expectation:
    outcome: str
    category: str = ""
    reason: str = ""
    messages: tuple[str, ...] = ()  # if there are any, the failure's text contains one of them

    def allows(self, result: Result) -> bool:
        text_fits = not self.messages or any(message in result.detail for message in self.messages)
        if self.outcome == UNSTABLE:
            return result.outcome == PASSED or (result.outcome == FAILED and text_fits)
        return result.outcome == self.outcome and text_fits


def read_expectations(tests: list[str]) -> dict[str, Expectation]:
    """The expectation for each test. Exits if expected.txt does not fit the tests that the jars have."""
    listed: dict[str, Expectation] = {}
    current, total = None, 0
    for number, line in enumerate(EXPECTED.read_text().splitlines(), 1):
        match [field.strip() for field in line.split("|")]:
            case [first, *_] if not first or first.startswith("#"):
                pass
            case ["tests", count]:
                total = int(count)
            case [outcome, category, reason, *messages] if outcome in (FAILED, SKIPPED, UNSTABLE, EXCLUDED) and category and reason:
                current = Expectation(outcome, category, reason, tuple(messages))
            case [names] if current and line.startswith(" "):
                class_name, *methods = names.split()
                for method in methods or ["*"]:
                    matches = [test for test in tests if test not in listed and fnmatch.fnmatchcase(f".{test}", f"*.{class_name}.{method}")]
                    if not matches:
                        sys.exit(f"{EXPECTED}:{number}: no further test matches {class_name} {method}")
                    listed |= dict.fromkeys(matches, current)
            case _:
                sys.exit(f"{EXPECTED}:{number}: expected `OUTCOME | CATEGORY | REASON`, or an indented `CLASS METHOD ..`")
    if total != len(tests):
        sys.exit(f"{EXPECTED} expects {total} tests, but the jars have {len(tests)}")
    return {test: listed.get(test, Expectation(PASSED)) for test in tests}


def class_of(test: str) -> str:
    return test.rpartition(".")[0]


def by_class(tests: Iterable[str]) -> dict[str, list[str]]:
    classes = collections.defaultdict(list)
    for test in tests:
        classes[class_of(test)].append(test)
    return classes


def execute(*commands: list[str | pathlib.Path]) -> None:
    for command in commands:
        subprocess.run(command, check=True, timeout=10 * DEADLINE)


def build(use_kafka: bool) -> tuple[list[str], list[str]]:
    """Compiles the harness. Returns the command up to the main class, and the tests."""
    installed = driver.install(HERE.name)
    sources = sorted(HERE.glob("java/**/*.java"))
    classes = installed / f"classes-{driver.key_of(sources)}"
    jars, patched = f"{installed}/jars/*", classes / "patched"
    class_path = f"{patched}:{HERE / 'resources'}:" + (f"{jars}:{classes}" if use_kafka else f"{classes}:{jars}")
    # Without its agent, Mockito attaches through /tmp/.java_pidN. The JVMs in their namespaces have the same N, so it can reach another one.
    (mockito,) = installed.glob("jars/mockito-core-*.jar")
    command = [*java.JAVA, *JVM_OPTIONS, f"-javaagent:{mockito}", f"-Dkeys={installed / 'keys'}", "-cp", class_path]
    test_jars = sorted(installed.glob("jars/*-test.jar"))
    listing = installed / f"tests-{driver.key_of([HERE / 'java' / 'FindTests.java'])}.txt"
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-nowarn", "-cp", jars, "-d", str(classes)]
    driver.build_once(classes, lambda: execute([*javac, *sources], [*command, "logd.PatchTests", patched]))
    driver.build_once(listing, lambda: execute([*command, "logd.FindTests", listing, *test_jars]))
    return command, listing.read_text().split()


@dataclasses.dataclass
class Run:
    options: argparse.Namespace
    command: list[str]
    expected: dict[str, Expectation]
    problems: list[str] = dataclasses.field(default_factory=list)

    def run_jvm(self, tests: list[str], directory: pathlib.Path) -> dict[str, Result]:
        """A test with several cases fails if one of them does, and is skipped if all are."""
        report = directory / "report.tsv"
        (directory / "tmp").mkdir(parents=True)
        report.touch()
        arguments = [f"-Djava.io.tmpdir={directory / 'tmp'}", f"-Dtrace={self.options.trace}", "logd.RunTests", str(report), *tests]
        suite.run_isolated([*self.command, *arguments], directory, suite.environment(self.options, directory))
        lines = report.read_text(errors="replace").split("\n")
        self.problems += [f"{name} did not run to its end: see {directory}" for name in by_class(tests) if name not in lines]
        self.problems += [f"a broker panicked: see {log}" for log in directory.glob("broker-*/logd.log") if process.PANIC in log.read_bytes()]
        cases = [line.split("\t") for line in lines if line.count("\t") == 2]
        cases.sort(key=lambda case: (SKIPPED, PASSED, FAILED).index(case[1]))
        reported = {test: Result(outcome, detail) for test, outcome, detail in cases}
        return {test: reported.get(test, Result("not reported")) for test in tests}

    def run_with_retries(self, number: int, tests: list[str]) -> dict[str, Result]:
        """The tests give events a fixed time, which a busy machine can miss. Kafka's own build also runs a failed test again."""
        results: dict[str, Result] = {}
        for attempt in range(1, self.options.attempts + 1):
            directory = self.options.scratch / f"jvm-{number}-attempt-{attempt}"
            results |= self.run_jvm(tests, directory)
            for name, methods in by_class(tests).items():
                print(f"{directory.name}: {name}: {suite.summary({test: results[test] for test in methods})}", flush=True)
            tests = [test for test in tests if results[test].outcome != PASSED and not self.expected[test].allows(results[test])]
            for test in tests:
                print(f"  {test} {results[test].outcome}: {results[test].detail[:300]}", flush=True)
            if not tests:
                break
        return results

    def run(self, tests: list[str]) -> dict[str, Result]:
        results = {test: Result(EXCLUDED) for test in tests if self.expected[test].outcome == EXCLUDED}
        wanted = [test for test in tests if test not in results]
        if not wanted:
            sys.exit("no test would run")
        size = min(TESTS_PER_JVM, math.ceil(len(wanted) / self.options.jobs))
        batches = [wanted[start:start + size] for start in range(0, len(wanted), size)]
        with concurrent.futures.ThreadPoolExecutor(self.options.jobs) as pool:
            for found in pool.map(self.run_with_retries, range(len(batches)), batches):
                results |= found
        for test, result in sorted(results.items()):
            if not (expected := self.expected[test]).allows(result):
                self.problems.append(f"{test}: {result.outcome}, expected {expected.outcome} {' or '.join(expected.messages)}: {result.detail[:1000]}")
        return results


def print_counts(results: dict[str, Result], expected: dict[str, Expectation]) -> None:
    outcomes = {name: {results[test].outcome for test in tests} for name, tests in by_class(results).items()}
    categories = collections.Counter((result.outcome, expected[test].category) for test, result in results.items() if result.outcome != PASSED)
    for (outcome, category), count in sorted(categories.items()):
        print(f"{count:5} {outcome}: {category or 'unexpected'}")
    excluded = sum(found == {EXCLUDED} for found in outcomes.values())
    print(f"{len(outcomes)} classes: {len(outcomes) - excluded} run, {excluded} excluded")
    print(f"{len(results)} tests: {suite.summary(results)}")


def main() -> None:
    parser = driver.parser(__doc__)
    parser.add_argument("--only", nargs="+", default=["*"], metavar="PATTERN", help="run the tests whose names match, such as '*.FetchRequestTest.*'")
    parser.add_argument("--jobs", type=int, default=4, help="how many JVMs run at once")
    parser.add_argument("--attempts", type=int, default=suite.ATTEMPTS, help="how often a test that fails unexpectedly is run")
    parser.add_argument("--kafka", action="store_true", help="run against Apache Kafka, to compare; every test is then expected to pass")
    parser.add_argument("--trace", action="store_true", help="log the requests and responses of listeners without TLS")
    driver.add_shard_option(parser, "classes")
    options = driver.parse(parser)
    command, tests = build(options.kafka)
    run = Run(options, command, dict.fromkeys(tests, Expectation(PASSED)) if options.kafka else read_expectations(tests))
    classes = options.shard.of(sorted(by_class(tests)))
    results = run.run([test for test in tests if class_of(test) in classes and any(fnmatch.fnmatchcase(test, pattern) for pattern in options.only)])
    for problem in run.problems:
        print(f"FAIL {problem}")
    print_counts(results, run.expected)
    if run.problems:
        sys.exit(f"{len(run.problems)} unexpected results; the output of each class is in {options.scratch}")


if __name__ == "__main__":
    main()
