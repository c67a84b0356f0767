"""Reads figures from the Markdown tables that the benchmarks print."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

# `logd-bench compare` appends these to the label of a workload's first row, as in "records/s (kafka: not warm)".
NOTE = re.compile(r" \((logd|kafka|kafka-sync): ([^)]*)\)")
SHORTAGE = re.compile(r"short of CPU in (\d+)/(\d+) rounds, (.*)")
# A figure with one of these caveats says nothing about the system.
INVALIDATING = ("not warm", "fell behind", "debug build", "CPU stolen by the hypervisor")


class MissingFigure(Exception):
    pass


def rounded(value: float, digits: int = 3) -> str:
    """So many significant digits, with thousands separators and without an exponent."""
    exponent = int(f"{value:.{digits - 1}e}".partition("e")[2])
    decimals = digits - 1 - exponent
    return f"{round(value, decimals):,.{max(0, min(decimals, 2))}f}" if value else "0"


@dataclass(frozen=True)
class Figure:
    median: float
    range: tuple[float, float] | None = None

    @staticmethod
    def parse(text: str) -> Figure:
        found = re.match(r"(-?[\d,.]+)(?: \(([\d,.]+) to ([\d,.]+)\))?", text)
        if not found:
            raise MissingFigure(f"'{text}' is not a figure")
        median, *bounds = (float(number.replace(",", "")) for number in found.groups() if number)
        return Figure(median, (bounds[0], bounds[1]) if bounds else None)

    def __truediv__(self, divisor: float) -> Figure:
        return Figure(self.median / divisor, self.range and (self.range[0] / divisor, self.range[1] / divisor))

    def __str__(self) -> str:
        # Zeros after the point would claim more precision than some benchmarks print.
        median, low, high = (re.sub(r"\.0+$|(\.\d)0$", r"\1", rounded(value)) for value in (self.median, *(self.range or (0, 0))))
        return median + (f" ({low} to {high})" if low != high else "")


@dataclass(frozen=True)
class Row:
    heading: str | None
    columns: list[str]
    cells: list[str]

    def __getitem__(self, column: str) -> Figure:
        if column not in self.columns:
            raise MissingFigure(f"the row '{self.cells[0]}' has no column '{column}'")
        return Figure.parse(self.cells[self.columns.index(column)])


@dataclass(frozen=True)
class Output:
    text: str

    def rows(self) -> Iterator[Row]:
        heading, columns = None, None
        for line in self.text.splitlines():
            cells = [cell.strip() for cell in line.split("|")[1:-1]]
            if not line.startswith("|"):
                heading, columns = line.removeprefix("### ") if line.startswith("### ") else heading, None
            elif columns is None:
                columns = cells
            elif line.strip("|-: "):
                yield Row(heading, columns, cells)

    def row(self, *labels: str, workload: str | None = None) -> Row:
        """The row that begins with these cells."""
        for row in self.rows():
            if row.heading == workload and tuple(NOTE.sub("", cell) for cell in row.cells[: len(labels)]) == labels:
                return row
        raise MissingFigure(f"there is no row '{' | '.join(labels)}'" + (f" for {workload}" if workload else ""))

    def line(self, label: str) -> Figure:
        """The figure of a line such as "LABEL: 52 (41 to 58) ms"."""
        if not (found := re.search(f"^{re.escape(label)}: (.*)", self.text, re.MULTILINE)):
            raise MissingFigure(f"there is no line '{label}'")
        return Figure.parse(found[1])

    def notes(self) -> Iterator[tuple[str, str, str]]:
        """The workload, the system and the text of each note."""
        for row in self.rows():
            if row.heading and row.heading != "Summary":
                yield from ((row.heading, system, text) for system, text in NOTE.findall(row.cells[0]))

    def invalid_trials(self) -> list[str]:
        return [f"{workload} on {system}: {text}" for workload, system, text in self.notes() if any(caveat in text for caveat in INVALIDATING)]

    def shortage(self, workload: str, system: str) -> str | None:
        """The consequence, if the system was short of CPU in most rounds."""
        for noted_workload, noted_system, text in self.notes():
            if (noted_workload, noted_system) == (workload, system) and (found := SHORTAGE.fullmatch(text)) and 2 * int(found[1]) > int(found[2]):
                return found[3]
        return None
