"""The commands of a manual page, and a shell that runs them in order on a terminal."""

import os
import pty
import re
import select
import subprocess
import termios
import textwrap
import time
from collections import deque
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from pathlib import Path

from harness.process import Process
from harness.report import DEADLINE
from runner.stages import BY_NAME

from stages.manual_output import missing_line
from stages.manual_procedures import Command, Progress, procedures_of, with_values

BLOCK = re.compile(r"^(?P<marks>(?: *<!--[^\n]*-->\n)*) *```(?P<language>[^\n]*)\n(?P<text>.*?)^ *```$", re.M | re.S)
MARK = re.compile(r"<!-- (?P<kind>not run|stage (?P<stage>[\w-]+))(?: `(?P<only>[^`]+)`)?: (?P<reason>.+) -->")
# Any other language is an error, so that a block of `bash` or `console` is not overlooked.
LANGUAGES = {"sh", "output", "toml", "yaml", "json", "xml", "ini", "properties", "rust", "java", "go", "python", "sql", "text", "mermaid"}
PASSWORD = "a-password-for-ci"
ANSWERS = {r"Password of .+: \Z": PASSWORD, r"\[y/N\] \Z": "y"}


def commands_of(page: Path) -> list[Command]:
    text, commands = page.read_text(), []
    blocks, procedures = list(BLOCK.finditer(text)), procedures_of(text)
    assert text.count("```") == 2 * len(blocks), f"{page}: a code fence is unmatched, or not at the start of its line"
    outputs = {
        block.start(): after
        for block, after in pairwise(blocks)
        if (block["language"], after["language"]) == ("sh", "output") and not text[block.end() : after.start()].strip()
    }
    for block in blocks:
        number = text.count("\n", 0, block.start("text"))
        assert block["language"] in LANGUAGES, f"{page}:{number}: name one of these languages: {sorted(LANGUAGES)}"
        assert block["language"] != "output" or block in outputs.values(), f"{page}:{number}: an output block must directly follow an sh block"
        if block["language"] != "sh":
            continue
        lines = [line.strip() for line in block["text"].replace("\\\n", "").splitlines() if re.match(r"\s*[^#\s]", line)]
        exemptions: dict[str, str] = {}
        for comment in block["marks"].splitlines():
            mark = MARK.fullmatch(comment.strip())
            assert mark, f"{page}:{number}: invalid mark; see .ci/README.md"
            assert mark["stage"] in (None, *(stage.family for stage in BY_NAME.values())), f"{page}:{number}: there is no stage {mark['stage']}"
            marked = [line for line in lines if (mark["only"] or "") in line]
            assert marked, f"{page}:{number}: the mark matches no command"
            exemptions |= dict.fromkeys(marked, f"{mark['kind']}: {mark['reason']}")
        output = outputs[block.start()]["text"] if block.start() in outputs else None
        procedure = [procedure for procedure in procedures if procedure.start <= block.start()][-1]
        commands += [Command(number, line, exemptions.get(line), output, procedure) for line in lines]
    return commands


def on_terminal(script: str, environment: dict[str, str], interrupt_at: str | None, timeout: float = 2 * DEADLINE) -> tuple[int, str]:
    """Answers prompts, and presses Ctrl-C once the output contains `interrupt_at`. Returns the exit code and the output."""
    terminal, device = pty.openpty()
    termios.tcsetwinsize(device, (50, 200))
    shell = ["setsid", "--ctty", "bash", "-eo", "pipefail", "-c", script]
    process = subprocess.Popen(shell, cwd=environment["PWD"], env=environment, stdin=device, stdout=device, stderr=device)
    output, deadline = "", time.monotonic() + timeout
    try:
        while True:
            assert time.monotonic() < deadline, f"did not finish: {script}\n{output[-1000:]}"
            status = process.poll()
            if select.select([terminal], [], [], 0.05 if status is None else 0)[0]:
                output += os.read(terminal, 1 << 16).decode(errors="replace").replace("\r", "")
                for prompt, answer in ANSWERS.items():
                    if re.search(prompt, output):
                        os.write(terminal, f"{answer}\n".encode())
                if interrupt_at and interrupt_at in output:
                    os.write(terminal, b"\x03")
                    interrupt_at = None
            elif status is not None:
                return status if status >= 0 else 128 - status, output
    finally:
        process.kill()
        process.wait()
        os.close(terminal)
        os.close(device)


class Server(Process):
    """A command that keeps running in a terminal of its own."""

    def __init__(self, line: str, variables: dict[str, str], log_path: Path) -> None:
        super().__init__(line, log_path)
        self.variables = variables

    def command(self) -> list[str]:
        return ["bash", "-c", f"exec {self.name}"]

    def environment(self) -> dict[str, str]:
        return self.variables


@dataclass
class Shell:
    """Exported variables and the directory carry over between commands. A `key` is a part of a pending command's text."""

    page: Path
    environment: dict[str, str]
    pending: deque[Command]
    placeholders: dict[str, str] = field(default_factory=dict)
    servers: list[Server] = field(default_factory=list)
    history: list[tuple[str, str | Path]] = field(default_factory=list)  # each script with its output, or a server's log
    taken: list[tuple[Command, int]] = field(default_factory=list)  # each command with the length of the history when it left `pending`
    timeout: float = 2 * DEADLINE  # of each script
    progress: Progress | None = None  # refuses the steps that a scenario adds to a procedure

    @classmethod
    def of(cls, page: Path, environment: dict[str, str], placeholders: dict[str, str]) -> Shell:
        commands = [command for command in commands_of(page) if not command.exemption]
        return cls(page, environment, deque(commands), placeholders, progress=Progress(commands))

    def expand(self, line: str) -> str:
        return re.sub(r"\b[A-Z]+(-[A-Z]+)*\b", lambda word: with_values(word[0], {word[0]: self.placeholders.get(word[0], word[0])}), line)

    def admit(self, script: str, values: Mapping[str, str] | None) -> str:
        """The script as it will run, unless one of its lines is refused."""
        script = textwrap.dedent(script).strip()
        if self.progress:
            for line in script.splitlines():
                self.progress.admit(line.strip(), (command for command, _ in self.taken))
        return self.expand(with_values(script, values or {}))

    def page_says(self, words: str) -> AbstractContextManager[None]:
        """Within a procedure, the scenario may do only what the page asks for or assumes in these words."""
        assert self.progress, "this shell does not follow the page's procedures"
        return self.progress.quoting(words)

    def run(self, script: str, status: int = 0, shows: str = "", interrupt: bool = False, values: Mapping[str, str] | None = None) -> str:
        script, saved = self.admit(script, values), Path("environment").resolve()
        print(f"$ {script}", flush=True)
        code, output = on_terminal(f"trap 'env -0 >\"{saved}\"' EXIT\n{script}", self.environment, shows if interrupt else None, self.timeout)
        print(output, flush=True)
        self.history.append((script, output))
        assert code == status or (interrupt and code == 130), f"exit code {code} instead of {status}: {script}\n{output[-1000:]}"
        assert shows in output, f"the output lacks '{shows}': {script}\n{output[-1000:]}"
        if not interrupt:
            self.environment = dict(entry.split("=", 1) for entry in saved.read_text().split("\0") if entry)
        return output

    def wait(self, condition: str) -> None:
        self.run(f"set +o pipefail; until {condition}; do sleep 0.5; done")

    def serve(self, line: str, values: Mapping[str, str] | None = None, /, **variables: str) -> Server:
        print(f"$ {line} &", flush=True)
        line, log = self.admit(line, values), Path(f"server-{len(self.servers) + 1}.log").resolve()
        self.history.append((line, log))
        self.servers.append(Server(line, self.environment | variables, log))
        return self.servers[-1].start()

    def next_command(self) -> str:
        command = self.pending.popleft()
        self.taken.append((command, len(self.history)))
        return command.text

    def run_until(self, key: str) -> None:
        """Runs the page's commands before the one with the key."""
        assert any(key in command.text for command in self.pending), f"the scenario expects a further command with '{key}'"
        while key not in self.pending[0].text:
            self.run(self.next_command())

    def take(self, key: str) -> str:
        """Returns the command with the key, which the caller must run, after running those before it."""
        self.run_until(key)
        return self.next_command()

    def extract(self, first: str, last: str) -> list[str]:
        """Removes and returns the commands from one key to another, which the caller must run. Runs nothing."""
        commands = list(self.pending)
        start, end = (next(index for index, command in enumerate(commands) if key in command.text) for key in (first, last))
        self.pending.rotate(-start)
        lines = [self.next_command() for _ in range(start, end + 1)]
        self.pending.rotate(start)
        return lines

    def finish(self) -> None:
        while self.pending:
            self.run(self.next_command())

    def execution_of(self, command: Command, taken_at: int) -> int:
        """The index in the history of the first script that contains the command. One that the scenario rewrote must be the next to run."""
        assert taken_at < len(self.history), f"{self.page}:{command.block}: the scenario did not run {command.text}"
        return next((index for index in range(taken_at, len(self.history)) if self.expand(command.text) in self.history[index][0]), taken_at)

    def check_outputs(self) -> None:
        """Compares every `output` block with what its commands printed, and reports all that differ. Every command must have run."""
        if self.progress:
            self.progress.check_complete()
        problems = []
        in_page_order = sorted(self.taken, key=lambda entry: entry[0].block)
        for (block, expected), entries in groupby(in_page_order, key=lambda entry: (entry[0].block, entry[0].output)):
            if expected is None:
                continue
            outputs = (self.history[index][1] for index in dict.fromkeys(self.execution_of(*entry) for entry in entries))
            printed = "\n".join(output.read_text(errors="replace") if isinstance(output, Path) else output for output in outputs)
            if line := missing_line(expected, printed):
                problems.append(f"{self.page}:{block}: the output lacks '{line}':\n{printed[-3000:]}")
        assert not problems, "\n".join(problems)

    def example(self, key: str) -> str:
        """The page's first code block that contains the key."""
        blocks = [block["text"] for block in BLOCK.finditer(self.page.read_text()) if key in block["text"]]
        assert blocks, f"the scenario expects a code block with '{key}'"
        return textwrap.dedent(blocks[0])
