"""A copy of the checkout at a fixed path in the cache, in which everything is built and tested.

Cargo reuses a build only at the same path, and decides by modification times. Sharing its target directory between checkouts would therefore
run one checkout's binary for another's older files. The copy gives a file a new time exactly when its content changes.
"""

import contextlib
import fcntl
import hashlib
import json
import os
import pathlib
import re
import shutil
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field

# Cargo never deletes the builds of earlier versions and features. A merge run needs a quarter of this.
TARGET_BYTES_MAX = 40 * 10**9
# Longer than a run of `all`.
LOCK_TIMEOUT_SECONDS = 3 * 3600
UNSYNCHRONIZED = ("target", ".git")


@dataclass(frozen=True)
class File:
    """What git would record of a file. The content of a symbolic link is its destination."""

    content: bytes
    is_executable: bool = False
    is_link: bool = False


@dataclass(frozen=True)
class State:
    """What the last run left in the tree. The default matches no build."""

    key: str = ""
    boot: str | None = None  # the machine's boot ID while a run has not ended
    sources: dict[str, int] = field(default_factory=dict)  # modification times
    outputs: dict[str, list[int]] = field(default_factory=dict)  # sizes and modification times


def cache_directory() -> pathlib.Path:
    """The same as in harness/install.sh."""
    default = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache", "logd-ci")
    return pathlib.Path(os.environ.get("LOGD_CI_CACHE") or default).resolve()


def environment_without_git() -> dict[str, str]:
    """A git hook's variables would direct commands in the copy to the checkout's repository."""
    return {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_INDEX_FILE", "GIT_WORK_TREE", "GIT_COMMON_DIR")}


def git(directory: pathlib.Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=directory, env=environment_without_git(), capture_output=True, check=False)
    if done.returncode:
        sys.exit(f"`git {' '.join(arguments)}` failed in {directory}: {os.fsdecode(done.stderr).strip()}\n.ci/run needs a git checkout with a commit")
    return os.fsdecode(done.stdout).removesuffix("\n")


def read_file(path: pathlib.Path) -> File | None:
    try:
        mode = path.lstat().st_mode
    except (FileNotFoundError, NotADirectoryError):
        return None
    if stat.S_ISLNK(mode):
        return File(os.fsencode(os.readlink(path)), is_link=True)
    return File(path.read_bytes(), bool(mode & stat.S_IXUSR)) if stat.S_ISREG(mode) else None


def read_checkout(checkout: pathlib.Path) -> dict[str, File]:
    """The working files that git tracks or would add."""
    names = git(checkout, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    return {name: file for name in names if name and name.split("/")[0] not in UNSYNCHRONIZED and (file := read_file(checkout / name))}


def remove(path: pathlib.Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def write_file(path: pathlib.Path, file: File) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    remove(path)
    if file.is_link:
        path.symlink_to(os.fsdecode(file.content))
    else:
        path.write_bytes(file.content)
        path.chmod(0o755 if file.is_executable else 0o644)


def boot_id() -> str:
    return pathlib.Path("/proc/sys/kernel/random/boot_id").read_text().strip()


class BuildTree:
    def __init__(self, checkout: pathlib.Path) -> None:
        self.checkout, self.home = checkout, cache_directory() / "trees/default"
        self.root = self.home / "logd"
        self.target, self.state = self.root / "target", self.home / "state.json"
        if self.home.is_relative_to(checkout) or checkout.is_relative_to(self.home):
            sys.exit(f"the checkout {checkout} and the build tree {self.root} overlap: run .ci/run in a checkout outside LOGD_CI_CACHE, and the reverse")
        self.commit = git(checkout, "rev-parse", "--verify", "HEAD")
        self.files: dict[str, File] = {}
        self.lock = -1

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Commands inherit the lock, so that a compiler that outlives its run cannot overwrite the next run's output."""
        self.home.mkdir(parents=True, exist_ok=True)
        with (self.home / "lock").open("w") as lock:
            for attempt in range(LOCK_TIMEOUT_SECONDS):
                with contextlib.suppress(BlockingIOError):
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    break
                if not attempt:
                    print(f"waiting for another run; `fuser -v {lock.name}` lists its processes", file=sys.stderr, flush=True)
                time.sleep(1)
            else:
                sys.exit(f"another run still holds {lock.name}")
            self.lock = lock.fileno()
            self.commit, self.files = git(self.checkout, "rev-parse", "--verify", "HEAD"), read_checkout(self.checkout)
            yield

    @contextlib.contextmanager
    def synchronized(self) -> Iterator[None]:
        """Makes the locked tree equal to the checkout."""
        key, state = self.toolchain_key(), self.load_state()
        self.copy_files(state.sources)
        self.discard_untrusted_builds(key, state)
        sources = {name: (self.root / name).lstat().st_mtime_ns for name in self.files}
        self.save_state(State(key, boot_id(), sources))
        try:
            self.create_repository()
            yield
        finally:
            subprocess.run(["sync", "--file-system", self.home], check=True)
            self.save_state(State(key, None, sources, self.outputs()))

    def toolchain_key(self) -> str:
        """What Cargo's fingerprints do not cover, or what leaves no build reusable."""
        versions = subprocess.run("rustc -vV; cc --version", shell=True, capture_output=True, check=False, cwd=self.checkout).stdout
        links = b"".join(os.fsencode(name) + file.content for name, file in sorted(self.files.items()) if file.is_link)  # Cargo sees only their files' times
        return hashlib.sha256(versions + links + self.files.get(".cargo/config.toml", File(b"")).content).hexdigest()

    def copy_files(self, times: dict[str, int]) -> None:
        directories = {str(parent) for name in self.files for parent in pathlib.PurePath(name).parents}

        def prune(directory: pathlib.Path) -> None:
            for path in directory.iterdir():
                name, is_directory = str(path.relative_to(self.root)), path.is_dir() and not path.is_symlink()
                if is_directory and name in directories:
                    prune(path)
                elif name not in (UNSYNCHRONIZED if is_directory else self.files):
                    remove(path)

        if self.root.is_symlink() or not self.root.is_dir():
            remove(self.root)
            self.root.mkdir()
        prune(self.root)
        # Cargo does not watch for a second file of one module, which the compiler rejects.
        ambiguous = {name for path in self.files if path.endswith("/mod.rs") and f"{path[:-7]}.rs" in self.files for name in (path, f"{path[:-7]}.rs")}
        for name, file in self.files.items():
            path = self.root / name
            # A file that was put back with its old time may be older than a build of other content.
            if read_file(path) != file or times.get(name) not in (None, path.lstat().st_mtime_ns) or name in ambiguous:
                write_file(path, file)

    def outputs(self) -> dict[str, list[int]]:
        """The size and modification time of each file in the target directory."""
        found = {}
        for directory, _, names in os.walk(self.target):
            for name in names:
                with contextlib.suppress(FileNotFoundError):
                    status = os.lstat(path := f"{directory}/{name}")
                    found[path.removeprefix(f"{self.target}/")] = [status.st_size, status.st_mtime_ns]
        return found

    def discard_untrusted_builds(self, key: str, state: State) -> None:
        if not self.target.exists():
            return
        sealed, outputs = state.outputs, self.outputs()
        (self.home / "lock").touch()
        now = (self.home / "lock").stat().st_mtime_ns  # the file system's clock, which Cargo compares
        reasons = {
            "it is not known to be from this toolchain and Cargo configuration": state.key != key,
            "the machine stopped during a run": state.boot not in (None, boot_id()),
            "the clock has gone back": any(modified > now for name, (_, modified) in outputs.items() if "/fingerprint/" in name),
            f"it exceeds {TARGET_BYTES_MAX // 10**9} GB": sum(size for size, _ in outputs.values()) > TARGET_BYTES_MAX,
        }
        if reason := next((reason for reason, applies in reasons.items() if applies), None):
            discarded = {self.target: reason}
        else:
            discarded = {self.target / name.split("/")[0]: f"{name} has changed since the last run" for name in sealed if outputs.get(name) != sealed[name]}
        for path, reason in discarded.items():
            print(f"discarding {path}, because {reason}", file=sys.stderr)
            remove(path)

    def load_state(self) -> State:
        try:
            saved = State(**json.loads(self.state.read_text()))
            return State(saved.key, saved.boot, dict(saved.sources), dict(saved.outputs))
        except (OSError, ValueError, TypeError):
            return State()

    def save_state(self, state: State) -> None:
        remove(self.state)
        with self.state.open("w") as file:
            file.write(json.dumps(asdict(state)))
            file.flush()
            os.fsync(file.fileno())

    def remove_programs(self, profile: str) -> None:
        """Cargo links each program that it builds or reuses to these places, but leaves those whose source is gone."""
        for path in [*self.target.glob(f"{profile}/[!.]*"), *self.target.glob(f"{profile}/examples/*")]:
            if path.is_file() and not re.search(r"-[0-9a-f]{16}\b", path.name):
                path.unlink()

    def create_repository(self) -> None:
        """Lints list files with git, and missing releases are built from the history, which stays in the checkout."""
        repository = self.root / ".git"
        remove(repository)
        git(self.root, "init", "--quiet", "--template=")
        objects, shallow = (self.checkout / git(self.checkout, "rev-parse", "--git-path", name) for name in ("objects", "shallow"))
        (repository / "objects/info/alternates").write_text(f"{objects}\n")
        if shallow.exists():
            shutil.copy(shallow, repository)
        (repository / "HEAD").write_text(f"{self.commit}\n")
        os.utime(repository / "HEAD", (1, 1))  # SOURCE_COMMIT tells Cargo about a new commit
        git(self.root, "add", "--all", "--force", "--", ".", ":!target")

    def changes(self) -> dict[str, File | None]:
        """What commands have done to the copied files, and the files that they have added."""
        now = read_checkout(self.root)
        return {name: now.get(name) for name in sorted({*now, *self.files}) if now.get(name) != self.files.get(name)}

    def copy_back(self) -> None:
        """Gives the checkout what a formatter or generator has written, unless the file was edited meanwhile."""
        for name, file in self.changes().items():
            if read_file(self.checkout / name) != self.files.get(name):
                print(f"{name} was edited during the command, whose result is only in {self.root / name}", file=sys.stderr)
                continue
            print(f"{'updated' if file else 'deleted'} {name}", file=sys.stderr)
            if file:
                write_file(self.checkout / name, file)
            else:
                remove(self.checkout / name)

    def environment(self) -> dict[str, str]:
        inherited = environment_without_git()
        if inherited.get("LOGD_CI_CACHE"):
            inherited["LOGD_CI_CACHE"] = str(cache_directory())
        return inherited | {
            "CARGO_TARGET_DIR": str(self.target),
            "OLD_BUILDS": os.path.abspath(inherited.get("OLD_BUILDS") or self.checkout.parent / "shared/compat/bin"),
            "PWD": str(self.root),
            "SOURCE_COMMIT": inherited.get("SOURCE_COMMIT") or self.commit,
        }

    def with_checkout_paths(self, output: bytes) -> bytes:
        """Makes tracebacks and diagnostics name the files that a contributor edits."""
        return re.sub(re.escape(bytes(self.root)) + rb"(?![\w.-]|/target\b)", lambda _: bytes(self.checkout), output)
