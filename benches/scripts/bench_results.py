"""Measures every figure of benches/RESULTS.md, and prints that page's tables. It needs an otherwise idle machine, root and 45 GB of disk.

A section fails if Kafka did not get warm, or if a broker is a debug build. The other sections still run, and the exit status is then 1.
Repeat the failed ones with --sections: the tables also use the sections in --out that have measured the same build on the same machine.
"""

import argparse
import contextlib
import json
import signal
import sys
from pathlib import Path

from harness import driver
from results import page
from results.output import MissingFigure, Output
from results.runs import Run, SectionFailed, Setup, measure
from results.sections import Section, all_sections
from results.tables import TABLES

PAGE = driver.ROOT / "benches/RESULTS.md"


def parse_options() -> argparse.Namespace:
    def absolute(path: str) -> Path:
        return Path(path).resolve()

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.epilog = "sections, with their usual minutes:\n" + "\n".join(f"  {each.name} ({each.minutes:g}): {each.command}" for each in all_sections(1))
    names = [section.name for section in all_sections(1)]
    parser.add_argument("--logd", type=absolute, required=True, help="the broker to measure; logctl and logd-bench are beside it")
    parser.add_argument("--sections", nargs="*", choices=names, default=names, metavar="NAME", help="default: all; without a name, nothing is measured")
    parser.add_argument("--scratch", type=absolute, default="/var/tmp", help="a directory on the disk to measure (default: /var/tmp)")
    parser.add_argument("--out", type=absolute, default="target/results", help="where each section's output, charts and logs go (default: target/results)")
    parser.add_argument("--write", action="store_true", help="replace the tables in RESULTS.md, if every section has succeeded")
    parser.add_argument("--scale", type=float, default=1, help="a factor for durations and amounts, such as 0.05 for a smoke test, which accepts any build")
    options = parser.parse_args()
    if missing := [name for name in (options.logd.name, "logctl", "logd-bench") if not options.logd.with_name(name).is_file()]:
        parser.error(f"{options.logd.parent} lacks {', '.join(missing)}: run `cargo build --release --workspace`")
    if not options.scratch.is_dir():
        parser.error(f"--scratch: {options.scratch} is not a directory")
    if options.scale <= 0 or (options.write and options.scale != 1):
        parser.error("--scale must be positive, and must be 1 with --write")
    if options.write and (unmarked := sorted({"setup", *TABLES} - set(page.table_names(PAGE.read_text())))):
        parser.error(f"--write: {PAGE} needs a line `<!-- table NAME -->` before each of these tables: {', '.join(unmarked)}")
    return options


def run_section(section: Section, setup: Setup, options: argparse.Namespace) -> None:
    out = options.out / section.name
    print(f"{section.name}: started; its progress is in {out}/progress.log", file=sys.stderr, flush=True)
    try:
        run = measure(section, setup, options.logd, options.scratch, out)
        if setup.scale == 1 and (invalid := Output(run.printed).invalid_trials()):
            raise SectionFailed("; ".join(invalid))
    except SectionFailed as failure:
        print(f"{section.name}: FAILED: {failure}", file=sys.stderr, flush=True)
        return
    run.save(out)
    print(f"{section.name}: done in {run.minutes:.1f} minutes", file=sys.stderr, flush=True)


def setup_table(setup: Setup, runs: dict[str, Run], out: Path) -> page.Table:
    systems = json.loads((out / "producing/results.json").read_text())["systems"]
    return [
        ["Setup", ""],
        ["logd", setup.build],
        ["Kafka", next(system["version"] for system in systems if system["name"] == "kafka")],
        ["Machine", setup.machine],
        ["Run", f"{max(run.date for run in runs.values())}, {sum(run.minutes for run in runs.values()):.0f} minutes"],
    ]


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    setup, sections = Setup.detect(options.logd, options.scratch, options.scale), all_sections(options.scale)
    for section in sections:
        if section.name in options.sections:
            run_section(section, setup, options)

    runs = {section.name: run for section in sections if (run := Run.load(options.out / section.name)) and run.setup == setup}
    outputs = {name: Output(run.printed) for name, run in runs.items()}
    tables = {"setup": setup_table(setup, runs, options.out)} if "producing" in runs else {}
    for name, table in TABLES.items():
        try:
            with contextlib.suppress(KeyError):  # a section is missing
                tables[name] = table(outputs)
        except MissingFigure as error:
            sys.exit(f"cannot make the table {name}: {error}")
    print("\n".join(f"## {name}\n\n{page.markdown(table)}" for name, table in tables.items()))

    needed = [section.name for section in sections] if options.write else options.sections
    if missing := [name for name in needed if name not in runs]:
        sys.exit(f"these sections have no result for this build and machine: {' '.join(missing)}; the logs are in {options.out}")
    if options.write:
        PAGE.write_text(page.with_tables(PAGE.read_text(), tables))


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit("interrupted; the finished sections are saved")
