"""Keeps a scenario out of a page's procedures. No I/O.

A procedure is the commands under one heading, or under a run of numbered headings. From its first command to its last, only its own
commands may run, once each and in order. So whatever a scenario adds is set-up before a procedure, or a check after it. The one
exception is a step that the page gives in words, which the scenario must quote.
"""

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

HEADING = re.compile(r"^(#+) (.*)$", re.M)
FENCED = re.compile(r"^ *```.*?^ *```$", re.M | re.S)
SHELL_OPERATOR = re.compile(r"[;&|<>`(\n]")
QUOTE_WORDS_MIN = 3


@dataclass(frozen=True)
class Procedure:
    heading: str
    start: int  # its position in the page
    text: str


@dataclass(frozen=True, eq=False)
class Command:
    block: int  # the line on which its block begins
    text: str
    exemption: str | None
    output: str | None  # what the page shows for the whole block
    procedure: Procedure


def procedures_of(page: str) -> list[Procedure]:
    """Divides the whole page. A numbered heading continues the previous numbered one, and includes its subheadings."""
    starts, numbered_level = {0: "the introduction"}, None
    for heading in HEADING.finditer(FENCED.sub(lambda block: " " * len(block[0]), page)):
        level, is_numbered = len(heading[1]), bool(re.match(r"\d+\. ", heading[2]))
        if numbered_level is None or level < numbered_level or (level == numbered_level and not is_numbered):
            starts[heading.start()], numbered_level = heading[2], level if is_numbered else None
    return [Procedure(starts[start], start, page[start:end]) for start, end in zip(starts, [*list(starts)[1:], len(page)], strict=True)]


def with_values(line: str, values: Mapping[str, str]) -> str:
    """Replaces the page's example values with the scenario's. A value can add neither a command nor an option."""
    for example, value in values.items():
        assert len(value.split()) == len(example.split()) and not SHELL_OPERATOR.search(value), f"'{value}' is more than a value for '{example}'"
        line = line.replace(example, value)
    return line


class Progress:
    """Which commands of a page have run, and so whether a procedure is under way."""

    def __init__(self, commands: Iterable[Command]) -> None:
        self.remaining = list(commands)
        self.latest: Procedure | None = None
        self.quotes = 0

    def next_of(self, procedure: Procedure | None) -> Command | None:
        return next((command for command in self.remaining if command.procedure == procedure), None)

    def admit(self, line: str, taken: Iterable[Command]) -> None:
        """Records a line that is about to run, or refuses it. `taken` has the commands that the scenario has asked for."""
        expected = self.next_of(self.latest)
        due = [expected] if expected else [command for command in self.remaining if command is self.next_of(command.procedure)]
        for command in taken:
            if command in due and (command.text == line or (self.quotes and command.text in line)):
                self.remaining.remove(command)
                self.latest = command.procedure
                return
        assert not expected or self.quotes, (
            f"the scenario adds `{line}` to the procedure '{expected.procedure.heading}', before `{expected.text}`. "
            "Put it on the page, or run it before or after the procedure"
        )

    @contextlib.contextmanager
    def quoting(self, words: str) -> Iterator[None]:
        """Admits the steps for which the procedure under way, or else the next one, has these words."""
        command = self.next_of(self.latest) or next(iter(self.remaining), None)
        assert command, f"no procedure is left for '{words}'"
        assert len(words.split()) >= QUOTE_WORDS_MIN, f"quote at least {QUOTE_WORDS_MIN} words instead of '{words}'"
        assert words in " ".join(command.procedure.text.split()), f"the procedure '{command.procedure.heading}' does not say '{words}'"
        self.quotes += 1
        try:
            yield
        finally:
            self.quotes -= 1

    def check_complete(self) -> None:
        assert not self.remaining, f"the scenario did not run `{self.remaining[0].text}` as written"
