"""Replaces the tables of RESULTS.md. Each follows a line `<!-- table NAME -->`."""

import re
from collections.abc import Mapping

MARKED_TABLE = re.compile(r"^<!-- table (\S+) -->\n(?:\|.*\n)*", re.MULTILINE)

Table = list[list[str]]  # the first row is the header


def markdown(table: Table) -> str:
    header, *rows = (f"| {' | '.join(cells)} |\n" for cells in table)
    return header + "|---" * len(table[0]) + "|\n" + "".join(rows)


def table_names(page: str) -> list[str]:
    return MARKED_TABLE.findall(page)


def with_tables(page: str, tables: Mapping[str, Table]) -> str:
    if sorted(table_names(page)) != sorted(tables):
        raise ValueError(f"the page must mark each of these tables once: {', '.join(tables)}")
    return MARKED_TABLE.sub(lambda found: f"<!-- table {found[1]} -->\n{markdown(tables[found[1]])}", page)
