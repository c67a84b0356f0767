"""A stale binary never passes for the checkout's code, and a lost or damaged cache costs only time. With the real Cargo."""

import json
import os
import shutil
import signal
import time

from runner.project_fixture import ProjectTest

WORD = "storage/src/word.rs"
# Compiles the library, and then waits while the file `hold` exists.
HOLDING_COMPILER = """#!/bin/sh
"$@" || exit
case "$*" in *"--crate-name storage"*) echo $$ >"$TMPDIR/compiler"; while [ -e "$TMPDIR/hold" ]; do sleep 0.02; done ;; esac
"""


class BuildTreeTest(ProjectTest):
    def setUp(self):
        self.create_project(
            stage_build="cargo build --locked --offline --release --bins --examples",
            stage_bad_input='"$LOGD"',
            stage_s3='"$CARGO_TARGET_DIR/release/examples/extra"',
            stage_format='python3 "$ROOT/.ci/fails.py"',
            stage_features="echo changed >>Cargo.toml",
            stage_unit="echo case >storage/lib.proptest-regressions; false",
            stage_python='git ls-files; git log --format=%H; echo "$SOURCE_COMMIT $OLD_BUILDS"; ls',
        )
        self.tree = self.cache / "trees/default/logd"

    def set_word(self, word):
        self.write(WORD, f'pub const WORD: &str = "{word}";\n')

    def expect(self, word, **variables):
        output = self.ci("bad-input", **variables)
        self.assertIn(f"the program says {word}\n", output)
        return output

    def test_a_fresh_clone_compiles_nothing_that_its_author_has_built(self):
        self.set_word("two")
        self.assertIn("Compiling storage", self.ci("cargo", "build", "--release"))
        self.commit()
        self.switch_to_clone()
        self.assertNotIn("Compiling", self.expect("two"))
        self.assertFalse((self.checkout / "target").exists())

    def test_an_edit_a_revert_and_an_older_file_of_the_same_size_are_built(self):
        self.expect("one")
        self.set_word("two")
        self.expect("two")
        self.set_word("one")
        self.expect("one")
        self.set_word("old")
        os.utime(self.checkout / WORD, (1000, 1000))
        self.expect("old")
        self.write("broker/src/main.rs", 'fn main() { println!("the program says new {}", storage::WORD); }\n')
        self.assertNotIn("Compiling storage", self.expect("new old"))

    def test_a_deleted_module_fails_the_build_and_a_deleted_program_does_not_run(self):
        self.write("broker/examples/extra.rs", 'fn main() { println!("the example runs"); }\n')
        self.assertIn("the example runs", self.ci("s3"))
        shutil.rmtree(self.checkout / "broker/examples")
        self.assertIn("No such file", self.ci("s3", code=1))
        (self.checkout / WORD).unlink()
        output = self.ci("bad-input", "--keep-going", code=1)
        self.assertIn("file not found for module `word`", output)
        self.assertIn("skipped  bad-input", output)

    def test_changes_that_cargo_does_not_watch_are_built(self):
        for word in ("a", "b"):
            self.write(f"storage/src/{word}.rs", f'pub const WORD: &str = "{word}";\n')
        for word in ("a", "b"):
            (self.checkout / WORD).unlink()
            (self.checkout / WORD).symlink_to(f"{word}.rs")
            self.expect(word)
        (self.checkout / WORD).unlink()
        self.set_word("one")
        self.expect("one")
        self.write("storage/src/word/mod.rs", "")
        self.assertIn("E0761", self.ci("bad-input", code=1))

    def test_a_source_that_is_restored_into_the_tree_with_its_old_time_is_built(self):
        self.set_word("two")
        self.expect("two")
        self.set_word("one")
        shutil.copy(self.checkout / WORD, self.tree / WORD)
        os.utime(self.tree / WORD, (1000, 1000))
        self.expect("one")

    def start_held_build(self):
        """Returns the runner, the compiler that has just built the word `two`, and the variables that later runs need to reuse the build."""
        wrapper = self.home / "wrapper"
        wrapper.write_text(HOLDING_COMPILER)
        wrapper.chmod(0o755)
        variables = {"RUSTC_WRAPPER": str(wrapper)}
        self.expect("one", **variables)
        (self.home / "compiler").unlink()
        (self.home / "hold").touch()
        self.set_word("two")
        return self.start("bad-input", **variables), self.wait_for_process("compiler"), variables

    def test_a_killed_build_of_other_code_is_not_reused(self):
        runner, compiler, variables = self.start_held_build()
        self.kill_run(runner, compiler)
        (self.home / "hold").unlink()
        self.set_word("one")
        self.expect("one", **variables)

    def test_an_interrupted_build_fails_and_is_completed_by_the_next_run(self):
        runner, _, variables = self.start_held_build()
        runner.send_signal(signal.SIGTERM)
        self.assertIn("(interrupted)", self.finish(runner, 1))
        (self.home / "hold").unlink()
        self.assertNotIn("discarding", self.expect("two", **variables))

    def test_the_next_run_waits_for_a_compiler_that_has_outlived_its_runner(self):
        runner, _, variables = self.start_held_build()
        runner.kill()
        runner.wait()
        self.set_word("three")
        following = self.start("bad-input", **variables)
        self.assertIn("waiting for another run", following.stdout.readline())
        self.assertIn("two", (self.tree / WORD).read_text())
        (self.home / "hold").unlink()
        self.assertIn("the program says three", self.finish(following))

    def test_a_damaged_cache_costs_only_time(self):
        state = self.tree.parent / "state.json"

        def program():
            return next(path for path in self.tree.glob("target/release/build/*/*/out/logd*") if not path.suffix)

        def lose_power():
            program().write_bytes(b"")
            state.write_text(json.dumps({"key": json.loads(state.read_text())["key"], "boot": "an earlier one"}))

        def replace_directory_by_file():
            shutil.rmtree(self.tree / "storage")
            (self.tree / "storage").touch()

        damages = {
            "an edited source": lambda: (self.tree / WORD).write_text('pub const WORD: &str = "bad";\n'),
            "an added build script": lambda: (self.tree / "storage/build.rs").write_text("fn main() { panic!() }\n"),
            "a file in place of a directory": replace_directory_by_file,
            "a replaced program": lambda: program().write_text("#!/bin/sh\necho the program says bad\n"),
            "a power failure": lose_power,
            "a torn state": lambda: state.write_text("{"),
            "a broken repository": lambda: (self.tree / ".git/HEAD").unlink(),
            "no cache": lambda: shutil.rmtree(self.cache),
        }
        self.expect("one")
        for name, damage in damages.items():
            with self.subTest(name):
                damage()
                self.expect("one")

    def test_an_edit_is_built_after_the_clock_has_gone_back(self):
        self.expect("one")
        state, tomorrow = self.tree.parent / "state.json", time.time_ns() + 86400 * 10**9
        saved = json.loads(state.read_text())
        for name, listed in saved["outputs"].items():
            os.utime(self.tree / "target" / name, ns=(tomorrow, tomorrow))
            listed[1] = (self.tree / "target" / name).stat().st_mtime_ns
        state.write_text(json.dumps(saved))
        self.set_word("two")
        self.expect("two")

    def test_a_cache_that_cannot_be_written_is_an_error_without_a_traceback(self):
        self.cache.touch()
        output = self.ci("format", code=1)
        self.assertIn("LOGD_CI_CACHE", output)
        self.assertNotIn("Traceback", output)

    def test_failures_name_the_files_of_the_checkout(self):
        self.write(".ci/fails.py", "raise ValueError\n")
        for jobs in ("1", "3"):
            self.assertIn(f'File "{self.checkout}/.ci/fails.py", line 1', self.ci("format", "--jobs", jobs, code=1))
        self.write(WORD, "pub const WORD: &str = 7;\n")
        output = self.ci("cargo", "check", code=101)
        self.assertIn(f"--> {WORD}:1", output)
        self.assertIn(f"({self.checkout}/storage)", output)

    def test_a_stage_sees_new_files_the_history_and_the_releases_but_no_ignored_file(self):
        self.write("new.py", "")
        self.write("ignored", "")
        output = self.ci("python", CARGO_TARGET_DIR=str(self.home / "elsewhere"), GIT_DIR=str(self.home / "hook"))
        commit = (self.tree / ".git/HEAD").read_text().strip()
        self.assertIn(f"\n{commit}\n{commit} {self.home}/shared/compat/bin\n", output)
        self.assertEqual((output.count("new.py"), output.count("ignored")), (2, 0))

    def test_a_stage_that_changes_the_sources_fails(self):
        self.assertIn("changed during the stage: Cargo.toml", self.ci("features", code=1))
        self.assertNotIn("changed", (self.checkout / "Cargo.toml").read_text())

    def test_the_case_of_a_failed_property_test_is_kept_and_fails_no_other_stage(self):
        output = self.ci("--keep-going", "--jobs", "1", "unit", "bad-input", code=1)
        self.assertIn("the program says one", output)
        self.assertIn(" in: unit;", output)
        self.assertEqual([path.read_text() for path in self.home.glob("logd-ci.*/regressions/storage/lib.proptest-regressions")], ["case\n"])

    def test_the_checkout_gets_what_cargo_generates(self):
        self.write("broker/src/main.rs", 'fn main() { std::fs::write("generated.txt", storage::WORD).unwrap(); }\n')
        self.assertIn("updated generated.txt", self.ci("cargo", "run"))
        self.assertEqual((self.checkout / "generated.txt").read_text(), "one")
