"""The command line of drivers that test only logd, and their on-demand dependencies."""

import argparse
import os
import pathlib
import subprocess
import tempfile

CI = pathlib.Path(__file__).resolve().parent.parent
ROOT = CI.parent


def parser(description: str | None) -> argparse.ArgumentParser:
    result = argparse.ArgumentParser(description=description)
    result.add_argument("--logd", type=os.path.abspath, required=True, help="the logd binary to test; logctl lies beside it")
    result.add_argument("--scratch", type=os.path.abspath, help="where data and logs go")
    return result


def parse(command_line: argparse.ArgumentParser) -> argparse.Namespace:
    options = command_line.parse_args()
    options.scratch = pathlib.Path(tempfile.mkdtemp(prefix=f"{pathlib.Path(command_line.prog).stem}-", dir=options.scratch))
    options.logctl = pathlib.Path(options.logd).with_name("logctl")
    return options


def install(directory: str, *names: str) -> pathlib.Path:
    """Runs the installer of a directory of .ci, and returns where it put the dependencies."""
    return pathlib.Path(subprocess.check_output([CI / directory / "install", *names], text=True).strip())
