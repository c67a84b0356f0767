"""The columns of logctl's tables in a pipe, which scripts read by position."""

import re
from collections.abc import Iterator

LAYOUTS = ("table", "wide")

# Commands that change nothing, and can be run again for their tables.
READ_ONLY = re.compile(r"(\w+ ){1,2}(list|describe|status|info|health|quorum|plan|offsets|lag|show|ls|check|denied|verify)\b|top |.* --(dry-run|diff|stat)\b")

# The other commands with tables, for a single broker. NAME is replaced by the layout.
OTHER_COMMANDS = (
    "topic create NAME -p 1", "topic alter NAME -c retention.ms=1d", "topic alter NAME -r 1", "topic add-partitions NAME --to 2",
    "bench produce NAME --records 10 --size 10", "bench consume NAME", "group seek NAME --topic NAME --to start --execute",
    "group config NAME", "group delete-offsets NAME --partition NAME/0 -y", "group delete NAME -y", "topic trim NAME --before 0 -p 0 -y",
    "partition transfer-leader NAME/0", "topic delete NAME -y", "node resume 1", "doctor", "security clients",
)


def headers(output: str) -> list[str]:
    """The first line of each table, with two spaces between its columns."""
    first_lines = (block.strip().split("\n")[0] for block in output.split("\n\n"))
    return [re.sub(" {2,}", "  ", line) for line in first_lines if re.fullmatch(r"[A-Z][^a-z]*", line)]


def compare(was: dict[str, list[str]], now: dict[str, list[str]]) -> Iterator[str]:
    """Each command must print its recorded tables in order. Columns may be added at the end."""
    for command, recorded in was.items():
        printed = iter(now.get(command, []))
        for header in recorded:
            if not any(f"{line}  ".startswith(f"{header}  ") for line in printed):
                yield f"`{command}` has no table that begins with `{header}`: {now.get(command)}"
                break
