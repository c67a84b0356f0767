"""A scenario cannot make a procedure pass with a step that its page lacks."""

import unittest

from stages.manual_procedures import procedures_of
from stages.test_manual_output import run_page

PAGE = """# Page

## Rotate

Hand out the new
file between the two steps.

```sh
echo start
# a comment is no heading
echo finish
```

## Probe

Ask the first broker.

```sh
echo probe HOST
```
"""


class AddedSteps(unittest.TestCase):
    def assert_refused(self, scenario, reason="adds .* to the procedure 'Rotate', before `echo finish`"):
        with self.assertRaisesRegex(AssertionError, reason):
            run_page(PAGE, scenario)

    def test_set_up_and_checks_run_around_procedures(self):
        def scenario(shell):
            shell.run("touch file")
            shell.run_until("probe")
            shell.run("test -e file")
            shell.finish()
            shell.run("rm file")

        run_page(PAGE, scenario)

    def test_nothing_is_added_within_a_procedure(self):
        for add in (lambda shell: shell.run("true"), lambda shell: shell.wait("true"), lambda shell: shell.serve("true")):
            self.assert_refused(lambda shell, add=add: (shell.run_until("finish"), add(shell)))

    def test_a_step_cannot_share_a_script_with_the_pages_command(self):
        self.assert_refused(lambda shell: shell.run(f"{shell.take('start')}\ntrue"))
        self.assert_refused(lambda shell: shell.run(f"true; {shell.take('finish')}"))

    def test_a_command_is_not_repeated_or_borrowed_from_another_procedure(self):
        self.assert_refused(lambda shell: shell.run("\n".join([shell.take("start")] * 2)))
        self.assert_refused(lambda shell: (shell.run_until("finish"), shell.run(*shell.extract("probe", "probe"))))

    def test_a_command_that_is_changed_skipped_or_reordered_has_not_run(self):
        self.assert_refused(lambda shell: shell.run(f"{shell.take('probe')} --force"), "did not run `echo probe HOST`")
        self.assert_refused(lambda shell: shell.take("start"), "did not run `echo start`")
        self.assert_refused(lambda shell: shell.run("\n".join(reversed(shell.extract("start", "finish")))), "adds `echo probe HOST`")

    def test_a_value_replaces_an_example_and_adds_nothing(self):
        run_page(PAGE, lambda shell: shell.run(shell.take("probe"), values={"HOST": "a:1"}, shows="probe a:1"))
        for value in ("a --force", "a;true", "$(true)"):
            self.assert_refused(lambda shell, value=value: shell.run(shell.take("probe"), values={"HOST": value}), "more than a value")
            self.assert_refused(lambda shell, value=value: shell.placeholders.update(HOST=value), "more than a value")

    def test_a_step_in_words_needs_a_quote_from_its_own_procedure(self):
        def quoting(words, afterwards=lambda shell: None):
            def scenario(shell):
                shell.run_until("finish")
                with shell.page_says(words):
                    shell.run("true")
                afterwards(shell)

            return scenario

        run_page(PAGE, quoting("Hand out the new file"))
        self.assert_refused(quoting("Ask the first broker"), "does not say")
        self.assert_refused(quoting("the new"), "at least 3 words")
        self.assert_refused(quoting("Hand out the new file", lambda shell: shell.run("true")))

    def test_numbered_headings_and_their_subheadings_are_one_procedure(self):
        page = "# Page\n## 1. One\n### Detail\n## 2. Two\n## Tools\n### More\n"
        self.assertEqual([procedure.heading for procedure in procedures_of(page)], ["Page", "1. One", "Tools", "More"])
