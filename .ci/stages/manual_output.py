"""Compares what a page's commands printed with the `output` block that follows them."""

import re

ELLIPSIS = "..."
# A program erases a line to replace a progress message, so what follows counts as a new line.
ERASE_LINE = re.compile(r"\x1b\[[0-2]?K")
CONTROL_SEQUENCE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


def normalized_lines(text: str) -> list[str]:
    plain = CONTROL_SEQUENCE.sub("", ERASE_LINE.sub("\n", text))
    return [" ".join(line.split()) for line in plain.splitlines() if line.strip()]


def missing_line(expected: str, printed: str) -> str | None:
    """The first expected line that was not printed, or not in its order. Other printed lines are skipped, and `...` matches any text."""
    remaining = iter(normalized_lines(printed))
    for line in normalized_lines(expected):
        pattern = re.compile(".*".join(map(re.escape, line.split(ELLIPSIS))))
        if line != ELLIPSIS and not any(map(pattern.fullmatch, remaining)):
            return line
    return None
