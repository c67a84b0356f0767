"""A round of `all` resumes anywhere, and only a part that has passed on the present files counts as passed."""

import re
import shutil

from runner.project_fixture import ProjectTest
from runner.record import RECORD, load
from runner.stages import ALL

PARTS = ("haproxy", "flink")


class VerificationTest(ProjectTest):
    def setUp(self):
        self.create_project(
            stage_build='mkdir -p "$CARGO_TARGET_DIR"; ls "$CARGO_TARGET_DIR" | sed s/^/found-/; touch "$CARGO_TARGET_DIR/output"; [ ! -e "$TMPDIR/broken" ]',
            stage_haproxy='echo "seed $SEED of $SOURCE_COMMIT"; [ ! -e "$TMPDIR/flaky" ]',
            stage_flink="bash .ci/s3/flink.sh",
            stage_kafka_tests__classes='echo "shard $SHARD"',
        )
        self.write(".ci/s3/flink.sh", 'echo $$ >"$TMPDIR/flink"; while [ -e "$TMPDIR/hold" ]; do sleep 0.02; done\n')
        self.commit()

    def resume(self, *arguments, code=0, **variables):
        output = self.ci("all", "--resume", *arguments, code=code, **variables)
        return re.findall(r"^=== (\S+): (?:ok|FAILED)", output, re.MULTILINE), output

    def assert_status(self, code, *expected):
        output = self.ci("all", "--status", *PARTS, code=code)
        self.assertEqual([re.search(rf"^(\S+( run)?) .* {part}$", output, re.MULTILINE)[1] for part in PARTS], list(expected))

    def test_a_round_resumes_in_a_fresh_clone_without_its_cache_and_passes_only_when_whole(self):
        self.assert_status(3, "not run", "not run")
        _, first = self.resume("haproxy")
        self.commit()
        self.switch_to_clone()
        shutil.rmtree(self.cache)
        self.assert_status(3, "passed", "not run")
        self.ci("all", "--status", code=3)
        ran, output = self.resume()
        self.assertCountEqual(ran, [part.name for part in ALL if part.name != "haproxy"])
        self.assertCountEqual(re.findall(r"^shard (.*)", output, re.MULTILINE), ["1/4", "2/4", "3/4", "4/4"])
        saved = load(self.checkout / RECORD)
        self.assertIn(f"seed {saved.seed} of {saved.candidate}", first)
        self.assertIn(f"LOGD_CI_SEED={saved.seed};", output)
        self.commit()
        self.assertIn(f"Of {len(ALL)} parts: {len(ALL)} passed.", self.ci("all", "--status"))
        self.assertEqual(self.resume()[0], [])

    def test_a_failure_stands_until_the_code_changes_and_then_goes_first_with_the_same_seed(self):
        (self.home / "flaky").touch()
        self.resume("--keep-going", *PARTS, code=1)
        (self.home / "flaky").unlink()
        self.assertEqual(self.resume(*PARTS, code=1)[0], [])
        self.ci("all", "haproxy")
        self.assert_status(1, "failed", "passed")
        self.assertIn("has the seed", self.resume(*PARTS, code=1, LOGD_CI_SEED="0")[1])
        seed = load(self.checkout / RECORD).seed
        self.write("storage/src/word.rs", "fixed\n")
        self.commit()
        ran, output = self.resume("--jobs", "1", "format", *PARTS)
        self.assertEqual(ran[:3], ["tools", "build", "haproxy"])
        self.assertIn(f"seed {seed} ", output)
        self.assert_status(0, "passed", "passed")

    def test_a_part_whose_build_fails_does_not_run_until_the_build_passes(self):
        (self.home / "broken").touch()
        self.resume("--keep-going", *PARTS, code=1)
        self.assert_status(3, "not run", "not run")
        self.assertRegex(self.ci("all", "--status", code=1), r"(?m)^failed .* build$")
        (self.home / "broken").unlink()
        self.resume(*PARTS)
        self.assertRegex(self.ci("all", "--status", code=3), r"(?m)^passed .* build$")

    def test_a_stopped_or_killed_part_has_not_passed_and_runs_again(self):
        (self.home / "hold").touch()
        for is_killed in (False, True):
            (self.home / "flink").unlink(missing_ok=True)
            runner = self.start("all", "--resume", "--jobs", "1", *PARTS)
            stage = self.wait_for_process("flink")
            if is_killed:
                self.kill_run(runner, stage)
            else:
                runner.terminate()
                self.finish(runner, 1)
            self.assert_status(3, "passed", "interrupted")
        (self.home / "hold").unlink()
        self.assertEqual(self.resume("--jobs", "1", *PARTS)[0], ["tools", "build", "flink"])

    def test_a_changed_test_voids_its_part_and_changed_sources_void_every_part_and_the_builds(self):
        self.resume(*PARTS)
        self.write("docs/page.md", "Neither part reads this.\n")
        self.assert_status(0, "passed", "passed")
        self.write(".ci/s3/flink.sh", "true\n")
        self.assert_status(3, "passed", "outdated")
        self.assertIn("commit them first", self.resume(*PARTS, code=1)[1])
        self.commit()
        self.assertIn("found-output", self.resume(*PARTS)[1])
        self.write("storage/src/word.rs", "changed\n")
        self.assert_status(3, "outdated", "outdated")
        self.commit()
        self.assertNotIn("found-output", self.resume(*PARTS)[1])

    def test_only_parts_that_fit_with_their_builds_start(self):
        self.assertCountEqual(self.resume("--minutes", "10", "format", "soak", "haproxy", code=3)[0], ["format", "tools"])
        self.assertIn("No part fits", self.resume("--minutes", "10", "soak", code=3)[1])
        self.resume("flink")
        self.assertCountEqual(self.resume("--minutes", "10", "soak", "haproxy", code=3)[0], ["tools", "build", "haproxy"])

    def test_builds_that_were_lost_with_the_cache_are_made_again_before_their_part_fits(self):
        self.resume("packages/optimized")
        shutil.rmtree(self.cache)
        self.assertIn("packages/instrumented", self.resume("--minutes", "27", "packages/static", code=3)[0])
        self.resume("--minutes", "35", "packages/static", code=3)
        self.resume("--minutes", "35", "packages/static")

    def test_a_damaged_record_is_an_error(self):
        self.write(RECORD, '{"seed": 1, "sources": "", "candidate": "", "attempts": [{"result": "fine"}]}')
        self.assertIn("is damaged", self.ci("all", "--status", code=1))
