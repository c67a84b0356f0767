"""The scenarios of the tutorial and the application guides, which need only logd, logctl and their libraries.

A guide's files are the code blocks of its page, each named at the end of the sentence before it. Pages run without a network, so
`download_dependencies` fills the caches of Maven, pip and Go first, and the scenarios point those tools at them.
"""

import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

from harness.driver import CI, ROOT, build_once, key_of
from harness.report import DEADLINE

from stages.manual_shell import BLOCK, PASSWORD, Shell, commands_of

DOCS = ROOT / "docs"
FILE_NAME = re.compile(r"`([\w/.-]+\.\w+)`:\n\n\Z")
SECURED_SECTION = "## Connect to a secured cluster"
# Its blocks are fragments. The stage `testcontainers` runs the whole programs.
TESTCONTAINERS_SECTION = "## Testcontainers"
# The guides must name the client versions that the rest of CI tests.
PINNED_VERSION = re.compile(r"(?:confluent-kafka|pytest)==[\d.]+|franz-go v[\d.]+|(?<=kafka-clients</artifactId><version>)[\d.]+")
PIN_FILES = ("deps/requirements.txt", "deps/pom.xml", "applications/deps/pytest.txt", "clients/go/go.mod")
PIP_DOWNLOAD = f'python3 -m pip download -q --disable-pip-version-check -r requirements.txt -c "{CI}/applications/deps/pytest.txt" -d "$PIP_FIND_LINKS"'
DOWNLOADS = {
    "java.md": "mvn -B -q compile dependency:copy-dependencies",
    "python.md": PIP_DOWNLOAD,
    "testing-applications.md": PIP_DOWNLOAD,
    "go.md": "go mod tidy && go build",
}


def save_files(text: str, directory: Path) -> None:
    """Writes the named code blocks. A later block replaces an earlier one of the same name."""
    for block in BLOCK.finditer(text.partition(TESTCONTAINERS_SECTION)[0]):
        if block["language"] not in ("sh", "output"):
            name = FILE_NAME.search(text[: block.start()])
            assert name, f"the sentence before this block does not end with a file name:\n{block['text'][:200]}"
            path = directory / name[1]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(re.sub(r"\bPASSWORD\b", PASSWORD, block["text"]))


def cache_variables(tools: Path) -> dict[str, str]:
    """Go shares the modules and compiled packages of .ci/install."""
    return {
        "MAVEN_OPTS": f"-Dmaven.repo.local={tools}/guides/maven -XX:TieredStopAtLevel=1",
        "PIP_FIND_LINKS": f"{tools}/guides/wheels",
        "GOMODCACHE": f"{tools}/go/modules",
        "GOCACHE": f"{tools}/go/built",
        "GOFLAGS": "-buildvcs=false -modcacherw",
        "CGO_ENABLED": "0",
    }


def download_dependencies(name: str, tools: Path) -> None:
    """Runs outside the page's namespaces, and only when the page has changed."""
    if name not in DOWNLOADS:
        return
    text, pins = (DOCS / name).read_text(), "".join((CI / file).read_text() for file in PIN_FILES)
    versions = PINNED_VERSION.findall(text)
    assert versions and all(version in pins for version in versions), f"{name} names {versions}: use the versions in {PIN_FILES}"

    def download() -> None:
        with tempfile.TemporaryDirectory() as directory:
            save_files(text, Path(directory))
            command = ["bash", "-c", 'source "$0"; with_retries bash -c "$1"', str(CI / "harness/install.sh"), DOWNLOADS[name]]
            subprocess.run(command, cwd=directory, env=os.environ | cache_variables(tools), timeout=10 * DEADLINE, check=True)

    (tools / "guides/wheels").mkdir(parents=True, exist_ok=True)
    build_once(tools / "guides" / key_of([DOCS / name, Path(__file__)]), download)


def work_offline(shell: Shell) -> None:
    shell.environment |= cache_variables(Path("../tools").resolve())
    shell.environment |= {"PIP_NO_INDEX": "1", "PIP_DISABLE_PIP_VERSION_CHECK": "1", "GOPROXY": "off", "GOSUMDB": "off"}
    Path("tmp").mkdir()
    shell.environment["TMPDIR"] = str(Path("tmp").resolve())  # pytest keeps its directories
    Path(".mvn").mkdir()
    Path(".mvn/maven.config").write_text("--offline\n")


def tutorial(_shell: Shell) -> None:
    """The page starts its own clusters."""


def start_secured_broker(shell: Shell) -> None:
    """Runs the block of the tutorial to which the guides refer."""
    commands = commands_of(DOCS / "tutorial.md")
    block = next(command.block for command in commands if "--secure" in command.text)
    shell.run("\n".join(command.text for command in commands if command.block == block))


def first_application(consumer_key: str) -> Callable[[Shell], None]:
    def run(shell: Shell) -> None:
        plain, secured = shell.page.read_text().split(SECURED_SECTION)
        shell.placeholders["PASSWORD"] = PASSWORD
        work_offline(shell)
        save_files(plain, Path.cwd())
        consumer = shell.serve(shell.take(consumer_key))
        shell.wait("logctl group describe billing | grep -E '^orders +2 +2 +2 +0 '")
        shell.run("logctl group lag billing", shows="Stable")
        consumer.send_signal(signal.SIGINT)
        assert consumer.process and consumer.process.wait(DEADLINE) in (0, 130), f"the consumer failed:\n{consumer.log_tail()}"
        shell.run("logctl group describe billing", shows="Empty")
        start_secured_broker(shell)
        save_files(secured, Path.cwd())

    return run


def testing_applications(shell: Shell) -> None:
    work_offline(shell)
    save_files(shell.page.read_text(), Path.cwd())


SCENARIOS: dict[str, Callable[[Shell], None]] = {
    "tutorial.md": tutorial,
    "java.md": first_application("Consume"),
    "python.md": first_application("consume.py"),
    "go.md": first_application("shop consume"),
    "testing-applications.md": testing_applications,
}
