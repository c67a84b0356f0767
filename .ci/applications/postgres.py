"""A PostgreSQL server with logical replication, from Debian's package."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile

from applications.programs import Program
from harness.ports import HOST, free_port
from harness.report import DEADLINE


class Postgres:
    def __init__(self, logs: pathlib.Path, cleanup: contextlib.ExitStack) -> None:
        self.binaries, self.port = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent, str(free_port())
        # PostgreSQL refuses to run as root, and another user may not reach the scratch directory.
        data, as_user = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="logd-postgres-", dir="/tmp")), []
        if os.geteuid() == 0:
            shutil.chown(data, "nobody")
            as_user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", "--pdeathsig=QUIT"]
        Program(logs / "initdb.log", [*as_user, self.binaries / "initdb", "--no-sync", "--auth=trust", "--username=postgres", data]).start().finish()
        server = Program(logs / "postgres.log", [*as_user, self.binaries / "postgres", "-D", data, "-h", HOST, "-p", self.port, "-k", "",
                                                 "-c", "wal_level=logical"]).start()
        cleanup.callback(server.stop)
        cleanup.callback(server.send_signal, signal.SIGQUIT)
        server.wait_until("PostgreSQL is ready", lambda: self.run("pg_isready").returncode == 0)

    def run(self, client: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [str(self.binaries / client), "-h", HOST, "-p", self.port, "-U", "postgres", *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)

    def execute(self, sql: str) -> None:
        done = self.run("psql", "--no-psqlrc", "-c", sql)
        assert done.returncode == 0, done.stderr
