"""Checks the `logctl` and `logd` commands in a page's sentences and tables against the programs' help."""

import functools
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from stages.manual_shell import BLOCK

COMMAND = re.compile(r"(?:^|[|;&] |-- |=\S+ )(logctl|logd) ((?:(?! -- )[^|;&<>])*)")
OPTION = re.compile(r"^ {2,6}(?:(-\w), )?(--[\w-]+|-\w)( <)?", re.M)


@functools.cache
def usage(*command: str) -> tuple[set[str], dict[str, bool]]:
    """The subcommands, and for each option whether it takes a value."""
    text = subprocess.check_output([*command, "--help"], text=True)
    subcommands = re.findall(r"^  ([a-z][\w-]*)  ", text, re.M) if re.search(r"^Usage: .*[<\[]COMMAND[>\]]$", text, re.M) else []
    return set(subcommands), {name: bool(value) for *names, value in OPTION.findall(text) for name in names if name}


def unknown_word(program: Path, arguments: str) -> str | None:
    command, words = [str(program)], iter(arguments.split())
    subcommands, options = usage(*command)
    for word in words:
        if flag := re.match(r"--[\w-]+|-[A-Za-z]", word):
            if flag[0] not in options:
                return word
            if options[flag[0]] and word == flag[0]:
                next(words, None)
        elif word == "help":
            continue
        elif word in subcommands:
            command.append(word)
            subcommands, own = usage(*command)
            options = options | own
        elif subcommands and word.islower():
            return word
    return None


def inline_commands(page: Path) -> Iterator[tuple[str, str]]:
    """Each program's name with its arguments."""
    for span in re.findall(r"`([^`]+)`", BLOCK.sub("", page.read_text())):
        yield from COMMAND.findall(" ".join(span.replace("\\|", "|").split()))


def check(pages: list[Path], programs: Path) -> None:
    for wrong in ("topic lsit", "topic list --size", "-b a:1 topics", "produce orders -Y"):
        assert unknown_word(programs / "logctl", wrong), f"the check accepts `logctl {wrong}`"
    commands = [(page.name, *command) for page in pages for command in inline_commands(page)]
    problems = [f"{page}: `{name} {arguments}`: unknown {word}" for page, name, arguments in commands if (word := unknown_word(programs / name, arguments))]
    assert not problems, "\n".join(problems)
    print(f"{len(commands)} inline commands")
