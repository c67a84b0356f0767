"""In a cluster of two builds, neither build's logctl reports success over a loss that a broker has found, whichever broker it asks.

The finder is the build of the controller and of the partitions' leaders. Each loss has its own link, so that none hides another.

Usage: test_mixed_losses.py LOGD BUILDS
"""

import itertools
import json
import sys
import tempfile
from pathlib import Path

import kit
import mirrors
from harness.logctl import Logctl
from harness.process import clean_environment
from harness.releases import unpack
from harness.report import DEADLINE
from model.clients import Clients
from model.deployment import Build, Deployment, Environment
from model.history import Setup
from model.state import DAY_MS, Log, Record

RELEASE = "8e5c2ed"
INTACT, TIERED = "intact", "tiered"


class MixedCluster:
    def __init__(self, home, builds, finder):
        self.builds, self.finder = builds, finder
        environment, setup = Environment(builds["new"], builds["old"], DEADLINE), Setup(bucket=True)
        self.source = Deployment(environment, home / "source", Setup(), 1, builds["new"])
        self.cluster = Deployment(environment, home / "mixed", setup, 3, builds["old"])
        self.cluster.builds = dict(zip(self.cluster.brokers, [builds[finder], *builds.values()], strict=True))

    def start(self):
        cluster = self.cluster
        self.source.create()
        cluster.create()

        def finder_is_controller():
            self.controller = cluster.query("cluster", "info")["controller"]
            broker = cluster.broker_ids()[self.controller]
            if cluster.builds[broker] == self.builds[self.finder]:
                return True
            cluster.shut_down([broker], "TERM")
            cluster.launch([broker])
            cluster.wait_healthy()

        cluster.wait("the controller keeps its build", finder_is_controller)

    def lead(self, topic):
        self.cluster.eventually(lambda: self.cluster.logctl("partition", "transfer-leader", f"{topic}/0", "--to", self.controller))

    def write(self, cluster, topic, count, days_old=0):
        Clients(cluster, "none").write(Log(topic, 0), [Record(b"key", b"value" * 200, days_old * DAY_MS) for _ in range(count)])

    def status(self, link):
        return self.cluster.query("mirror", "status", link)["links"][0]

    def link(self, name, *flags):
        """Mirrors the topic of that name."""
        (self.cluster.home / f"{name}.properties").write_text(f"bootstrap.servers={self.source.bootstrap}\n")
        self.cluster.logctl("mirror", "create", name, "--topics", name, *flags)
        self.cluster.wait("the topic is not copied", lambda: (status := self.status(name))["topics"] and status["lag_records"] == 0)
        self.lead(name)

    def ask_all(self, *arguments):
        """Yields who asked whom, and the result."""
        brokers = {build: broker for broker, build in self.cluster.builds.items()}
        for program, asked in itertools.product(self.builds, repeat=2):
            broker = brokers[self.builds[asked]]
            logctl = Logctl(self.builds[program].logd.with_name("logctl"), timeout=3 * DEADLINE, environment=clean_environment())
            done = logctl.run(*arguments, "--brokers", broker.bootstrap, "--rpc", f"127.0.0.1:{broker.rpc}", "--timeout", f"{DEADLINE}s", given="")
            yield f"{self.finder} finder, {program} logctl, {asked} broker: {' '.join(arguments[:3])}", done

    def check_passes(self, *arguments):
        for name, done in self.ask_all(*arguments):
            kit.check(name, done.returncode and done.stdout + done.stderr, "passes")

    def check_fails(self, subject, *arguments):
        for name, done in self.ask_all(*arguments):
            output = done.stdout + done.stderr
            kit.check(name, (not done.returncode or subject not in output) and f"exits with {done.returncode}\n{output}", "fails")
            if not done.returncode and "promote" in arguments:
                return  # it cannot be undone

    def check_warns(self, row, text):
        """A loss does not change the exit code of `cluster health`. A status that took too long is a warning too, and is asked for again."""
        def results():
            found = [(name, (json.loads(done.stdout).get(row) or {}).get("warnings", [])) for name, done in self.ask_all("cluster", "health", "-o", "json")]
            return not any("unknown" in warning for _, warnings in found for warning in warnings) and found

        for name, warnings in kit.wait("every status is known", results, DEADLINE):
            kit.check(name.removesuffix(" -o"), not any(text in warning for warning in warnings) and f"no {text!r} in {warnings}", f"warns of {text!r}")


def miss_records(mixed, topic):
    mixed.link(topic)
    mixed.cluster.logctl("mirror", "pause", topic)
    mixed.source.shut_down(mixed.source.brokers, "TERM")  # ends the fetch in flight
    mixed.source.launch(mixed.source.brokers)
    mixed.write(mixed.source, topic, 40)
    mixed.source.logctl("topic", "trim", topic, "-p", 0, "--before", 30, "--yes")
    mixed.cluster.logctl("mirror", "resume", topic)


def refuse_a_write(mixed, topic):
    mixed.link(topic)
    leader = mixed.cluster.broker_ids()[mixed.controller].bootstrap
    kit.wait("the write is refused", lambda: kit.produce(leader, topic, 0, -1, -1, -1, [b"refused"], 1_700_000_000_000)[0] == mirrors.POLICY_VIOLATION)


def strand_records(mixed, topic):
    mixed.link(topic)
    mixed.cluster.logctl("mirror", "promote", topic, "--quiet-period", "100ms")
    mixed.write(mixed.source, topic, 1)


def start_after_a_group(mixed, topic):
    mixed.write(mixed.source, topic, 1)
    mixed.source.logctl("consume", topic, "-g", "billing", "--from-beginning", "-n", 3)
    mixed.link(topic, "--from=-1d")


def leave_a_backlog(mixed, topic):
    mixed.source.logctl("group", "config", "workers", "-c", "share.auto.offset.reset=earliest")
    mixed.source.logctl("consume", topic, "--share-group", "workers", "-n", 3)
    mixed.link(topic)


# The cause, the obstacle's kind, the builds that find it, and whether it stops a promotion.
LOSSES = {
    "missed": (miss_records, "missed", ("old", "new"), True),
    "refused": (refuse_a_write, "refused", ("old", "new"), False),
    "stranded": (strand_records, "loss", ("old", "new"), False),
    "unread": (start_after_a_group, "loss", ("new",), True),
    "backlog": (leave_a_backlog, "loss", ("new",), True),
}


def check_mirrors(mixed):
    for name in INTACT, *LOSSES:
        mixed.source.logctl("topic", "create", name, "-p", 1)
        mixed.write(mixed.source, name, 10, days_old=2)
    mixed.link(INTACT)
    mixed.check_passes("mirror", "verify", INTACT)
    for name, (cause, kind, finders, stops_promotion) in LOSSES.items():
        if mixed.finder not in finders:
            continue
        cause(mixed, name)
        kit.wait(f"link {name} has only its loss", lambda name=name, kind=kind: {each["kind"] for each in mixed.status(name)["obstacles"]} == {kind}, DEADLINE)
        mixed.check_warns("mirrors", f"link {name}")
        mixed.check_fails(name, "mirror", "verify", name)
        if stops_promotion:
            promote = ["mirror", "promote", name, "--quiet-period", "100ms"]
            mixed.check_fails(name, *promote, "--wait", "5s")
            mixed.cluster.logctl(*promote, "--accept-data-loss")  # nothing else stood in the way


def check_backup(mixed):
    cluster = mixed.cluster
    cluster.logctl("topic", "create", TIERED, "-p", 1, "-c", "remote.storage.enable=true", "-c", "local.retention.ms=1", "-c", "segment.bytes=16384")
    mixed.lead(TIERED)
    mixed.write(cluster, TIERED, 100)
    cluster.logctl("backup", "now")
    mixed.check_passes("backup", "verify", TIERED)
    [status] = kit.wait("records leave the brokers", lambda: [each for each in cluster.query("backup", "status", TIERED)["partitions"] if each["local_start"]])
    objects = [path for path in cluster.bucket.glob("*/*/0/data/*") if b"valuevalue" in path.read_bytes()]
    min(objects, key=lambda path: path.stat().st_mtime_ns).unlink()
    assert cluster.try_logctl("backup", "verify").returncode, f"the verification passes without the first object of {status}"
    kit.wait("the loss is reported", lambda: any(error.startswith("data loss") for error in cluster.query("backup", "status")["errors"]), DEADLINE)
    mixed.check_warns("remote", "data loss")
    mixed.check_fails(TIERED, "backup", "verify")
    mixed.check_fails(TIERED, "backup", "verify", TIERED)


def main(logd, releases, home):
    for program in "logd", "logctl":
        unpack(releases / f"{program}-{RELEASE}.xz", home / program)
    builds = {"old": Build.of(home / "logd"), "new": Build.of(logd)}
    for finder in builds:
        (home / finder).mkdir()
        mixed = MixedCluster(home / finder, builds, finder)
        try:
            mixed.start()
            check_mirrors(mixed)
            check_backup(mixed)
            assert mixed.cluster.query("cluster", "info")["feature_level"] == builds["old"].level
        finally:
            mixed.source.kill()
            mixed.cluster.kill()


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]), Path(tempfile.mkdtemp(prefix="mixed-losses-")))
    sys.exit(bool(kit.failures))
