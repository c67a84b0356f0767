"""Patroni manages two PostgreSQL servers through logd, and fails over while the leader of logd's tree is killed."""

import argparse
import contextlib
import json
import os
import pathlib
import pwd
import shutil
import signal
import subprocess
import tempfile
from typing import Any

from harness import driver
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from zookeeper import servers

SCOPE = "/service/orders"
# PostgreSQL refuses to run as root.
USER = pwd.getpwnam("nobody") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
ROWS = 1000


class Node:
    """One Patroni process and its PostgreSQL server."""

    def __init__(self, name: str, home: pathlib.Path, logs: pathlib.Path, hosts: str) -> None:
        self.name, self.home, self.log, self.port = name, home, logs / f"patroni-{name}.log", free_port()
        self.binaries = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent
        api, address = f"{HOST}:{free_port()}", f"{HOST}:{self.port}"
        (home / f"{name}.yml").write_text(json.dumps({
            "scope": "orders", "name": name, "zookeeper": {"hosts": hosts.split(",")}, "restapi": {"listen": api, "connect_address": api},
            "watchdog": {"mode": "off"},
            "bootstrap": {"initdb": ["data-checksums", "no-sync"],
                          "dcs": {"ttl": 30, "loop_wait": 2, "retry_timeout": 14, "synchronous_mode": True, "postgresql": {"use_pg_rewind": True}}},
            "postgresql": {
                "listen": address, "connect_address": address, "data_dir": str(home / name), "bin_dir": str(self.binaries),
                "pgpass": str(home / f"{name}.pgpass"), "parameters": {"unix_socket_directories": str(home)},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": [f"host all all {HOST}/32 trust", f"host replication all {HOST}/32 trust"]},
        }))

    def start(self) -> None:
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(["/usr/bin/python3", "-m", "patroni", f"{self.name}.yml"], cwd=self.home, user=USER.pw_uid, group=USER.pw_gid,
                                            env={"PYTHONPATH": str(self.home / "packages"), "PATH": "/usr/bin:/bin", "HOME": str(self.home)},
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def crash(self) -> None:
        """Ends both processes at once, so that the leader key stays until the session expires."""
        self.process.kill()
        self.process.wait()
        pid_file = self.home / self.name / "postmaster.pid"
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(abs(int(pid_file.read_text().split()[0])), signal.SIGQUIT)
            until(DEADLINE, "PostgreSQL has exited", lambda: not pid_file.exists())

    def query(self, sql: str) -> str | None:
        """The output, or None if the statement failed."""
        assert self.process.poll() is None, f"Patroni has exited: see {self.log}"
        psql = subprocess.run([self.binaries / "psql", "-XAtq", "-h", HOST, "-p", str(self.port), "-U", "postgres", "-c", sql],
                              capture_output=True, text=True, timeout=DEADLINE)
        return psql.stdout.strip() if psql.returncode == 0 else None

    def wait_for(self, sql: str, expected: object) -> None:
        until(2 * DEADLINE, f"`{sql}` gives {expected} on {self.name}; see {self.log}", lambda: self.query(sql) == str(expected), pause=0.5)

    def insert(self) -> None:
        assert self.query(f"INSERT INTO orders SELECT generate_series(1, {ROWS})") is not None, f"{self.name} refused a write"


class Scenario:
    def __init__(self, options: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        self.cleanup = cleanup
        self.logd = cleanup.enter_context(servers.Ensemble(options.logd, options.scratch))
        # The scratch directory and the cache may be closed to USER.
        home = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="logd-patroni.", dir="/tmp")))
        shutil.copytree(driver.install("zookeeper", "patroni"), home / "packages")
        os.chown(home, USER.pw_uid, USER.pw_gid)
        self.first, self.second = (Node(name, home, options.scratch, self.logd.connect_string) for name in ("first", "second"))

    def read(self, key: str) -> tuple[str, Any]:
        """The data and the stat of one of Patroni's nodes."""
        with servers.open_session(self.logd.ports[0]) as session:
            [(error, *fields)] = session.pipeline([("getData", f"{SCOPE}/{key}", False)])
        return (fields[0].decode(), fields[1]) if error == "ok" else ("", None)

    def wait_synchronous(self, standby: Node) -> None:
        until(2 * DEADLINE, f"{standby.name} is the synchronous standby",
              lambda: json.loads(self.read("sync")[0] or "{}").get("sync_standby") == standby.name, pause=0.5)

    def a_primary_and_a_standby_start(self) -> None:
        for node, in_recovery in ((self.first, "f"), (self.second, "t")):
            node.start()
            self.cleanup.callback(node.crash)
            node.wait_for("SELECT pg_is_in_recovery()", in_recovery)
        self.wait_synchronous(self.second)
        assert self.first.query("CREATE TABLE orders (id int)") is not None
        self.first.insert()

    def the_primary_keeps_its_role_when_logd_fails_over(self) -> None:
        leader = self.read("leader")
        self.logd.kill_leader().start()
        status, _ = self.read("status")
        self.first.insert()
        until(DEADLINE, "the primary has published its new position", lambda: self.read("status")[0] != status, pause=0.5)
        assert self.read("leader") == leader, "the leader key has changed"

    def the_standby_takes_over_with_all_rows(self) -> None:
        self.first.crash()
        killed = self.logd.kill_leader()
        self.second.wait_for("SELECT pg_is_in_recovery()", "f")
        killed.start()
        assert self.read("leader")[0] == self.second.name
        assert self.second.query("SELECT count(*) FROM orders") == str(2 * ROWS)
        self.second.insert()

    def the_old_primary_returns_as_a_standby(self) -> None:
        self.first.start()
        self.wait_synchronous(self.first)
        self.first.wait_for("SELECT count(*) FROM orders WHERE pg_is_in_recovery()", 3 * ROWS)


def main() -> None:
    options = driver.parse(driver.parser(__doc__))
    report = Report()
    with contextlib.ExitStack() as cleanup:
        scenario = Scenario(options, cleanup)
        servers.run_steps(report, [scenario.a_primary_and_a_standby_start, scenario.the_primary_keeps_its_role_when_logd_fails_over,
                                   scenario.the_standby_takes_over_with_all_rows, scenario.the_old_primary_returns_as_a_standby])
    report.finish(scenario.logd)


if __name__ == "__main__":
    main()
