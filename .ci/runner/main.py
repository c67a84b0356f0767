"""Builds and tests the checkout's working files in a copy of them, which stays in ~/.cache/logd-ci with its builds.

  .ci/run cargo ARGUMENT ..   Cargo in that copy, so that the stages reuse its builds
  .ci/run                     the merge set: the same stages and seeds for every commit
  .ci/run STAGE ..            only these stages, and the builds that they need
  .ci/run quick               formatting, lints, unit tests and layout checks
  .ci/run compile             every build of the merge set
  .ci/run all [STAGE ..]      every stage, or these, with all their parts and a fresh seed
  .ci/run all --resume        the parts that this commit has not been through, recorded in .ci/verified.json
  .ci/run all --status        what that record proves

With the last two, the exit code is 0 if every part has passed, 1 if one has failed, and otherwise 3.
LOGD_CI_SEED replays a seed. OLD_BUILDS names a directory with released binaries (.ci/compat/README.md).
"""

import argparse
import math
import os
import pathlib
import re
import secrets
import sys
import textwrap

from runner import verification
from runner.build_tree import BuildTree, cache_directory
from runner.cargo import run_cargo
from runner.execution import Options, Run
from runner.schedule import stages_named, with_prerequisites
from runner.stages import ALL, GROUPS, MERGE, ONLY_IN_ALL, Stage

CHECKOUT = pathlib.Path(__file__).resolve().parents[2]
JOBS = 3


def command_line() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(".ci/run", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stages", nargs="*", metavar="STAGE")
    parser.add_argument("-k", "--keep-going", action="store_true", help="continue after a failure, and list all failed stages at the end")
    parser.add_argument("-j", "--jobs", type=int, help=f"tests at a time: {JOBS}, or 1 for a single stage. With 1, stages print as they run")
    parser.add_argument("--minutes", type=float, help="with --resume: start only parts that are expected to end within this time")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--resume", action="store_true", help="with `all`: continue the recorded round, or begin one")
    mode.add_argument("--status", action="store_true", help="with `all`: show each part's result for the present files")
    mode.add_argument("--list", action="store_true", help="show the stages")
    return parser


def print_names(title: str, names: list[str]) -> None:
    print(textwrap.fill(f"{title}: {' '.join(names)}", 120, subsequent_indent="  ", break_on_hyphens=False))


def selection(parser: argparse.ArgumentParser, words: list[str], full: bool) -> list[Stage]:
    if unknown := [word for word in words if not stages_named(word, full)]:
        parser.error(f"unknown stage '{unknown[0]}'; see .ci/run --list")
    return list(dict.fromkeys(stage for word in words for stage in stages_named(word, full))) or list(ALL if full else MERGE)


def given_seed(parser: argparse.ArgumentParser) -> int | None:
    seed = os.environ.get("LOGD_CI_SEED")
    if seed and not re.fullmatch(r"0|[1-9][0-9]{0,14}", seed):
        parser.error(f"LOGD_CI_SEED must be a number of at most 15 digits, not '{seed}'")
    return int(seed) if seed else None


def run_stages(stages: list[Stage], options: Options) -> int:
    tree = BuildTree(CHECKOUT, "default")
    with tree.locked(), tree.synchronized():
        run = Run(tree, tree.environment(), with_prerequisites(stages), options)
        run.execute()
    run.report("CI passed")
    return 1 if run.failed else 0


def main() -> int:
    if sys.argv[1:2] == ["cargo"]:
        return run_cargo(BuildTree(CHECKOUT, "default"), sys.argv[2:])
    parser = command_line()
    given = parser.parse_intermixed_args()
    full, words = "all" in given.stages, [word for word in given.stages if word != "all"]
    if given.list:
        for title, names in (*GROUPS.items(), ("merge set", [stage.name for stage in MERGE])):
            print_names(title, list(names))
    if given.list or not given.stages and not given.resume and not given.status:
        print_names("only in `all`, beside the longer cases that .ci/README.md lists", [stage.name for stage in ONLY_IN_ALL])
    if given.list:
        return 0
    stages, seed = selection(parser, words, full), given_seed(parser)
    jobs = given.jobs if given.jobs is not None else 1 if len(stages) == 1 else JOBS
    if jobs < 1:
        parser.error(f"--jobs must be at least 1, not {jobs}")
    if given.minutes is not None and not (given.resume and given.minutes > 0):
        parser.error("--minutes needs `all --resume` and a number above 0")
    options = Options(full, given.keep_going, jobs, seed if seed is not None else secrets.randbits(30) if full else 1)
    if not given.resume and not given.status:
        return run_stages(stages, options)
    if not full:
        parser.error("only `all` has a record: use .ci/run all --resume, or .ci/run all --status")
    if subset := next((stage for stage in stages if stage not in ALL), None):
        parser.error(f"`all` has no part '{subset.name}', because another stage includes it")
    if given.status:
        return verification.print_status(CHECKOUT, stages, jobs)
    return verification.resume(CHECKOUT, stages, options, seed, 60 * (given.minutes or math.inf))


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
