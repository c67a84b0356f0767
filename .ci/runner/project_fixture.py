"""A small project with the real runner, whose stages do what a test says."""

import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable

from runner.build_tree import environment_without_git, git
from runner.stages import BY_NAME

CI = pathlib.Path(__file__).resolve().parents[1]
DEADLINE_SECONDS = 300
PACKAGE = '[package]\nname = "{}"\nversion = "0.0.0"\nedition = "2024"\n'
WORKSPACE = {
    ".gitignore": "/target\n/ignored\n",
    "Cargo.toml": '[workspace]\nresolver = "3"\nmembers = ["broker", "storage"]\n[profile.release]\nopt-level = 0\n',
    "Cargo.lock": 'version = 4\n[[package]]\nname = "logd"\nversion = "0.0.0"\ndependencies = ["storage"]\n[[package]]\nname = "storage"\nversion = "0.0.0"\n',
    "broker/Cargo.toml": PACKAGE.format("logd") + '[dependencies]\nstorage = { path = "../storage" }\n',
    "broker/src/main.rs": 'fn main() { println!("the program says {}", storage::WORD); }\n',
    "storage/Cargo.toml": PACKAGE.format("storage"),
    "storage/src/lib.rs": "mod word;\npub use word::WORD;\n",
    "storage/src/word.rs": 'pub const WORD: &str = "one";\n',
}


class ProjectTest(unittest.TestCase):
    def create_project(self, **commands: str) -> None:
        """The keywords name shell functions. Every other stage does nothing."""
        self.home = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.checkout, self.cache = self.home / "checkout", self.home / "cache"
        shutil.copytree(CI / "runner", self.checkout / ".ci/runner", ignore=shutil.ignore_patterns("test_*", "__pycache__"))
        for name in ("run", "minimal-path"):
            shutil.copy(CI / name, self.checkout / ".ci")
        bodies = {stage.function: ":" for stage in BY_NAME.values()} | commands
        head = (CI / "run").read_text().partition("\ncheck() ")[0]
        functions = "".join(f"{name}() {{ {body}; }}\n" for name, body in bodies.items())
        for name, text in (WORKSPACE | {".ci/run": f'{head}\n{functions}"$FUNCTION"\n'}).items():
            self.write(name, text)
        git(self.checkout, "init", "--quiet", "--template=")
        self.commit()

    def write(self, name: str, text: str) -> None:
        (self.checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (self.checkout / name).write_text(text)

    def commit(self) -> None:
        git(self.checkout, "add", "--all")
        git(self.checkout, "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false", "commit", "-qm", "test")

    def switch_to_clone(self) -> None:
        clone = self.checkout.with_name(f"{self.checkout.name}-clone")
        git(self.home, "clone", "--quiet", str(self.checkout), str(clone))
        shutil.rmtree(self.checkout)
        self.checkout = clone

    def start(self, *arguments: str, **variables: str) -> subprocess.Popen[str]:
        """Stages find the test's directory in TMPDIR."""
        environment = {name: value for name, value in environment_without_git().items() if name not in ("LOGD_CI_SEED", "SOURCE_COMMIT", "OLD_BUILDS")}
        environment |= {"LOGD_CI_CACHE": str(self.cache), "TMPDIR": str(self.home), **variables}
        process = subprocess.Popen(["bash", self.checkout / ".ci/run", *arguments], env=environment, text=True, stdin=subprocess.DEVNULL,
                                   stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.enterContext(process)
        self.addCleanup(process.terminate)
        return process

    def finish(self, process: subprocess.Popen[str], code: int = 0) -> str:
        output = process.communicate(timeout=DEADLINE_SECONDS)[0]
        self.assertEqual(process.returncode, code, output)
        return output

    def ci(self, *arguments: str, code: int = 0, **variables: str) -> str:
        return self.finish(self.start(*arguments, **variables), code)

    def until(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + DEADLINE_SECONDS
        while not condition():
            self.assertLess(time.monotonic(), deadline, f"still not: {what}")
            time.sleep(0.02)

    def wait_for_process(self, name: str) -> int:
        """Waits until a command has written its process ID to this file."""
        path = self.home / name
        self.until(f"{name} is written", lambda: path.exists() and path.read_text().endswith("\n"))
        return int(path.read_text())

    def kill_run(self, runner: subprocess.Popen[str], stage_process: int) -> None:
        runner.kill()
        runner.wait()
        os.killpg(os.getpgid(stage_process), signal.SIGKILL)
