"""Builds and tests the checkout's working files in a copy of them, which stays in ~/.cache/logd-ci with its builds.

  .ci/run cargo ARGUMENT ..   Cargo in that copy, so that the stages reuse its builds
  .ci/run quick               formatting, lints, unit tests and layout checks
  .ci/run compile             every build of the merge run
  .ci/run                     the merge run: the same stages and seeds for every commit
  .ci/run all                 the merge run, and the longer checks with a fresh seed
  .ci/run STAGE ..            only these stages, and the builds that they need
  .ci/run --full STAGE ..     the same with all their parts and cases, and a fresh seed

LOGD_CI_SEED replays a seed. OLD_BUILDS names a directory with released binaries (.ci/compat/README.md).
"""

import argparse
import os
import pathlib
import re
import secrets
import sys
import textwrap

from runner.build_tree import BuildTree, cache_directory
from runner.cargo import run_cargo
from runner.execution import FIXED_SEED, Options, Run
from runner.schedule import stages_named, with_prerequisites
from runner.stages import ALL, GROUPS, MERGE, ONLY_BY_NAME, SUBSETS, Stage

CHECKOUT = pathlib.Path(__file__).resolve().parents[2]
# The longer checks of `all` wait more, and compute less.
JOBS, JOBS_IN_ALL = 3, 4


def command_line() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stages", nargs="*", metavar="STAGE")
    parser.add_argument("-k", "--keep-going", action="store_true", help="continue after a failure, and list all failed stages at the end")
    parser.add_argument("-j", "--jobs", type=int, help=f"tests at a time: {JOBS}, {JOBS_IN_ALL} in `all`, 1 for one stage. With 1, stages print as they run")
    parser.add_argument("--full", action="store_true", help="run all parts and cases of the named stages")
    parser.add_argument("--list", action="store_true", help="show the stages")
    return parser


def print_stages() -> None:
    sets = {"the merge run": MERGE, "`all` adds": [stage for stage in ALL if stage not in MERGE], "only by name": ONLY_BY_NAME, "subsets": SUBSETS}
    for title, names in (GROUPS | {title: tuple(stage.name for stage in stages) for title, stages in sets.items()}).items():
        print(textwrap.fill(f"{title}: {' '.join(names)}", 120, subsequent_indent="  ", break_on_hyphens=False))


def selection(parser: argparse.ArgumentParser, words: list[str], full: bool) -> list[Stage]:
    if "all" in words and (full or len(words) > 1):
        parser.error("`all` takes no stages and no --full; to run a stage with all its parts and cases, use .ci/run --full STAGE")
    if full and not words:
        parser.error("--full needs the names of stages; see .ci/run --list")
    if words in ([], ["all"]):
        return list(ALL if words else MERGE)
    if unknown := [word for word in words if not stages_named(word, full)]:
        parser.error(f"unknown stage '{unknown[0]}'; see .ci/run --list")
    return list(dict.fromkeys(stage for word in words for stage in stages_named(word, full)))


def given_seed(parser: argparse.ArgumentParser) -> int | None:
    seed = os.environ.get("LOGD_CI_SEED")
    if seed and not re.fullmatch(r"0|[1-9][0-9]{0,14}", seed):
        parser.error(f"LOGD_CI_SEED must be a number of at most 15 digits, not '{seed}'")
    return int(seed) if seed else None


def run_stages(stages: list[Stage], options: Options) -> int:
    tree = BuildTree(CHECKOUT)
    with tree.locked(), tree.synchronized():
        run = Run(tree, tree.environment(), with_prerequisites(stages), options)
        run.execute()
    run.report()
    return 1 if run.failed else 0


def main() -> int:
    if sys.argv[1:2] == ["cargo"]:
        return run_cargo(BuildTree(CHECKOUT), sys.argv[2:])
    parser = command_line()
    given = parser.parse_intermixed_args()
    if given.list:
        print_stages()
        return 0
    stages, seed, is_all = selection(parser, given.stages, given.full), given_seed(parser), given.stages == ["all"]
    jobs = given.jobs if given.jobs is not None else JOBS_IN_ALL if is_all else 1 if len(stages) == 1 else JOBS
    if jobs < 1:
        parser.error(f"--jobs must be at least 1, not {jobs}")
    if seed is None:
        seed = secrets.randbits(30) if given.full or not {*stages} <= {*MERGE, *SUBSETS} else FIXED_SEED
    return run_stages(stages, Options(given.full, given.keep_going, jobs, seed, MERGE if is_all else (), is_merge_run=not given.stages))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # Python flushes once more at its exit
        sys.exit(141)
    except OSError as error:
        sys.exit(f".ci/run: {error}\nIt needs free space and write access in {cache_directory()} (LOGD_CI_CACHE), TMPDIR and the checkout.")
