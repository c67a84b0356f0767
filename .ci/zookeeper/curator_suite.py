"""The tests of Curator's recipes and framework, unmodified, from their jars.

One class of curator-test is replaced, so that TestingServer and TestingCluster start logd.
"""

import pathlib
import subprocess

from harness import driver
from zookeeper import servers, suite

PACKAGE = "org.apache.curator.framework."
OPENED = [f"--add-opens=java.base/java.{package}=ALL-UNNAMED" for package in ("lang", "math", "util", "util.concurrent", "net", "text")]


def main() -> None:
    options = driver.parse(suite.parser(__doc__, jobs=8))
    jars = driver.install("zookeeper", "curator")
    sources = ["RunTests"] if options.zookeeper else ["RunTests", "ZooKeeperServerEmbeddedAdapter"]
    class_path = ":".join([*(str(servers.compile_java(source, jars, options.scratch)) for source in sources), f"{jars}/*"])
    java = [*servers.JAVA, "-ea", *OPENED, "-cp", class_path, f"-Dlogd.launcher={servers.HERE / 'bin' / 'java'}",
            "-Dzookeeper.admin.enableServer=false", "-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper=error"]
    listing = subprocess.run([*java, "RunTests", "list", *jars.glob("*-tests.jar")], check=True, stdout=subprocess.PIPE, text=True)
    selectors = {selector.partition("(")[0].removeprefix(PACKAGE).replace("#", "."): selector for selector in sorted(listing.stdout.splitlines())}
    names = {selector: name for name, selector in selectors.items()}

    def run_class(tests: list[str], scratch: pathlib.Path) -> dict[str, suite.Result]:
        report = scratch / "report.tsv"
        report.touch()
        command = [*java, f"-Djava.io.tmpdir={scratch}", "RunTests", "run", str(report), *(selectors[test] for test in tests)]
        suite.run_isolated(command, scratch, suite.environment(options, scratch))
        results: dict[str, suite.Result] = {}
        for line in report.read_text().splitlines():
            selector, outcome, detail = line.split("\t")
            # A parameterized test has a line for each case, and passes only if all do.
            if outcome != suite.PASSED or names[selector] not in results:
                results[names[selector]] = suite.Result(outcome, detail)
        return results

    suite.run(options, list(selectors), suite.Expectations(servers.HERE / "curator.txt"), run_class)


if __name__ == "__main__":
    main()
