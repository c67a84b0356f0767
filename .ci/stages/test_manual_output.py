"""A page whose `output` block is wrong must fail."""

import os
import tempfile
import unittest
from contextlib import chdir, redirect_stdout
from io import StringIO
from pathlib import Path

from stages.manual_output import missing_line
from stages.manual_shell import Shell

TABLE = "PARTITION  LEADER  END\n0          2       10\n1          3       0\n"


class Matching(unittest.TestCase):
    def test_white_space_and_skipped_lines_do_not_matter(self):
        self.assertIsNone(missing_line("  PARTITION LEADER END\n\n...\n1 3 0\n...\n", TABLE))

    def test_an_ellipsis_matches_any_text_within_its_line(self):
        self.assertIsNone(missing_line("0 ... 10", TABLE))
        self.assertEqual(missing_line("0 ... 0", TABLE), "0 ... 0")

    def test_a_wrong_or_partial_line_is_missing(self):
        for line in ("0 2 11", "0 2 1", "LEADER END", "0 . 10"):
            self.assertEqual(missing_line(line, TABLE), line)

    def test_order_and_repetition_matter(self):
        self.assertEqual(missing_line("1 3 0\n0 2 10", TABLE), "0 2 10")
        self.assertEqual(missing_line("1 3 0\n1 3 0", TABLE), "1 3 0")

    def test_progress_messages_and_colors_are_ignored(self):
        self.assertIsNone(missing_line("done", "waiting\x1b[2K\x1b[32mdone\x1b[0m\n"))


def run_page(text, scenario=lambda shell: None):
    with tempfile.TemporaryDirectory() as directory, chdir(directory), redirect_stdout(StringIO()):
        page = Path("page.md")
        page.write_text(text)
        shell = Shell.of(page, {"PATH": os.environ["PATH"], "PWD": directory}, {})
        scenario(shell)
        shell.finish()
        shell.check_outputs()


class Pages(unittest.TestCase):
    def test_a_block_prints_the_output_of_all_its_commands(self):
        run_page("```sh\necho one\necho two\n```\n\n```output\none\ntwo\n```\n")

    def test_the_output_of_another_block_does_not_count(self):
        with self.assertRaisesRegex(AssertionError, "page.md:1: .* 'two'"):
            run_page("```sh\necho one\n```\n\n```output\ntwo\n```\n\n```sh\necho two\n```\n")

    def test_a_command_that_the_scenario_runs_is_checked(self):
        def scenario(shell):
            command = shell.take("echo one")
            shell.run("echo two")
            shell.run(command)

        run_page("```sh\necho one\n```\n```output\none\n```\n", scenario)
        with self.assertRaisesRegex(AssertionError, "'two'"):
            run_page("```sh\necho one\n```\n```output\ntwo\n```\n", scenario)

    def test_an_output_block_must_follow_its_commands(self):
        with self.assertRaisesRegex(AssertionError, "directly"):
            run_page("```sh\necho one\n```\n\nIt prints:\n\n```output\none\n```\n")
