"""Java and librdkafka read a tiered topic and its untiered twin through faults, and after a restore onto empty disks.

The steps build on each other, so the first failure ends the run.
"""

import contextlib
import shutil

from confluent_kafka.admin import AdminClient, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from harness import driver
from harness.agents import b64
from harness.closed import ROUNDS, done
from harness.disk import SmallDisk, small_disk
from harness.namespaces import enter_private_mounts
from harness.report import DEADLINE, Report, until
from harness.wire import values_in
from tiered.bucket import Fault, Proxy, s3_server
from tiered.deployment import Deployment, parser
from tiered.twins import PARTITIONS, SMALL_SEGMENTS, TIERED, TOPICS, Twins, fetch_batches, wait_for_retention

COMPACTED, GROUP = "compacted", "billing"
USER = {"user": "billing", "password": "billing-password", "mechanism": "SCRAM-SHA-256"}


class Scenario:
    def __init__(self, twins: Twins, proxy: Proxy, disk: SmallDisk | None) -> None:
        self.twins, self.cluster, self.proxy, self.disk = twins, twins.cluster, proxy, disk
        self.consumed = 0  # how many of the twins' records lie below the group's offsets

    def reads_from_both_tiers(self) -> None:
        self.twins.write()
        self.twins.write()
        self.twins.wait_tiered()
        wait_for_retention(self.cluster)
        verifications = self.proxy.count("GET", "/data/")
        self.twins.check()
        assert self.proxy.count("GET", "/data/") > verifications, "nothing was read from the bucket"

    def leader_kill(self) -> None:
        self.cluster.wait_healthy()
        leader, uploads = self.cluster.leader(TIERED), self.proxy.count("PUT", "/0/data/")
        with self.twins.reading(and_writing=True):
            until(DEADLINE, "an upload starts", lambda: self.proxy.count("PUT", "/0/data/") > uploads, pause=0.005)
            leader.kill()
        # The killed replica falls behind the local log start.
        self.twins.write()
        self.twins.wait_tiered()
        self.twins.check()
        leader.start()
        self.cluster.wait_healthy()

    def reassignment(self) -> None:
        cluster = self.cluster
        partition = cluster.partition(TIERED)
        [new] = cluster.nodes().keys() - set(partition["replicas"])
        replicas = [new, *(node for node in partition["replicas"] if node != partition["leader"])]
        with self.twins.reading(and_writing=True):
            cluster.logctl("partition", "move", f"{TIERED}/0", "--to", ",".join(map(str, replicas)), "--watch")
            transfer = ("partition", "transfer-leader", f"{TIERED}/0", "--to", str(new))
            until(DEADLINE, "the leader is transferred", lambda: cluster.try_logctl(*transfer).returncode == 0)
        self.twins.wait_tiered()
        self.twins.check()

    def bucket_outage(self) -> None:
        # Nobody has read these records, so they are in no cache.
        self.twins.write()
        self.twins.wait_tiered()
        with contextlib.ExitStack() as readers, self.proxy.failing(Fault.OUTAGE):
            self.twins.check_uploads_fail("connect|sending request")
            readers.enter_context(self.twins.reading())
            until(DEADLINE, "a download fails", lambda: any("cannot read tiered records" in broker.log_text() for broker in self.cluster.brokers))
        self.twins.wait_tiered()
        until(DEADLINE, lambda: f"the errors clear: {self.cluster.errors()}", lambda: not self.cluster.errors(), pause=0.2)
        self.twins.check()

    def power_cycle(self) -> None:
        """All brokers lose what they had not synced."""
        assert self.disk
        self.disk.cut_power()
        self.cluster.kill()
        self.disk.unmount()
        self.disk.mount()
        self.cluster.start_healthy()

    def power_cut(self) -> None:
        """At a random request of an upload."""
        requests = self.proxy.count("PUT") + self.twins.rng.randint(1, 8)
        with self.twins.reading(and_writing=True):
            until(DEADLINE, "uploads run", lambda: self.proxy.count("PUT") >= requests, pause=0.005)
            self.power_cycle()
        self.twins.wait_tiered()
        self.twins.check()

    def consume_in_group(self) -> None:
        """A Java member must get exactly the records that the group has not consumed yet."""
        twins, security = self.twins, self.cluster.security
        expected = sorted((record.partition, record.offsets[TIERED], b64(record.key), b64(record.value)) for record in twins.records[self.consumed:])
        tools = twins.tools.secured(USER | {"ca": security["ca"]} if security else {})
        member = tools.member("java", self.cluster.bootstrap, GROUP, TIERED, "range", GROUP)
        try:
            until(DEADLINE, lambda: f"the member has {len(expected)} records, not {len(member.records)}", lambda: len(member.records) >= len(expected))
            member.stop(DEADLINE)
        finally:
            member.kill()
        assert sorted(member.records) == expected, f"{len(member.records)} records from {min(member.records)[:2]}, not {len(expected)} from {expected[0][:2]}"
        self.consumed = len(twins.records)

    def write_compacted(self) -> None:
        """Overwrites and deletes keys that are in the bucket already, and waits until compaction has nothing left to remove."""
        cluster, producer = self.cluster, self.twins.producer("none", False)

        def send(keys: range, value: bytes | None) -> None:
            for key in keys:
                producer.produce(COMPACTED, value, str(key))
            assert producer.flush(DEADLINE) == 0

        cluster.create(COMPACTED, 1, {**SMALL_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0})
        send(range(100), b"old" * 300)
        cluster.logctl("backup", "now", COMPACTED)
        send(range(10), None)
        send(range(10, 200), b"new" * 300)
        until(DEADLINE, "the old values are compacted away", self.is_compacted, pause=0.2)

    def compacted_records(self) -> list[tuple[int, bytes]]:
        return list(values_in(b"".join(fetch_batches(self.cluster, COMPACTED))))

    def is_compacted(self) -> bool:
        return not any(value.startswith(b"old") for _, value in self.compacted_records())

    def state(self) -> dict[str, object]:
        # A backup may hold records that compaction had already removed from the brokers.
        until(DEADLINE, "the old values are compacted away", self.is_compacted, pause=0.2)
        return {
            **{f"batches of {topic}/{partition}": fetch_batches(self.cluster, topic, partition) for topic in TOPICS for partition in PARTITIONS},
            "compacted records": self.compacted_records(),
            "group offsets": self.twins.agents[0].committed(GROUP, TIERED, list(PARTITIONS)),
            "ACLs": self.cluster.query("acl", "list"),
            "exported topics and users": self.cluster.logctl("export"),
        }

    def backup(self) -> None:
        cluster = self.cluster
        cluster.logctl("cluster", "config", "set", "logd.backup.enable=true")
        cluster.logctl("acl", "allow", f"User:{USER['user']}", "--consume", TIERED, "--group", GROUP)
        if cluster.security:
            admin, mechanism = AdminClient(cluster.client_settings()), ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, ROUNDS)
            done(admin.alter_user_scram_credentials([UserScramCredentialUpsertion(USER["user"], mechanism, USER["password"].encode())]))
        # From here on the newest records reach the bucket only through `backup now`.
        cluster.logctl("cluster", "config", "set", "remote.upload_interval_ms=3600000")
        self.write_compacted()
        self.consume_in_group()
        self.twins.write()
        for topic in TOPICS:
            cluster.wait_partitions(topic, "the transaction markers are written", lambda status: status["last_stable"] == status["high_watermark"])
        cluster.logctl("backup", "now")
        cluster.logctl("backup", "verify")

    def cluster_restore(self) -> None:
        cluster, before = self.cluster, self.state()
        self.twins.producers.clear()
        cluster.kill()
        for broker in cluster.brokers:
            shutil.rmtree(broker.data)
        cluster.start_healthy()
        if self.disk:
            copies = self.proxy.count("PUT", "/data/") + self.twins.rng.randint(1, 8)
            cluster.logctl("cluster", "restore", "--no-wait")
            until(DEADLINE, "objects are being copied", lambda: self.proxy.count("PUT", "/data/") >= copies, pause=0.005)
            self.power_cycle()
            until(DEADLINE, lambda: f"the restore ends: {cluster.status()}", lambda: not cluster.status()["restores"], pause=0.2)
            self.power_cycle()
        else:
            cluster.logctl("cluster", "restore")
        for name, restored in self.state().items():
            assert restored == before[name], f"the {name} differ: {restored!s:.300} instead of {before[name]!s:.300}"

    def clients_continue(self) -> None:
        self.twins.write()
        self.consume_in_group()
        self.cluster.logctl("backup", "now")
        self.twins.wait_tiered()
        self.twins.check()


def main() -> None:
    command_line = parser(__doc__)
    command_line.add_argument("--secured", action="store_true", help="with TLS, SCRAM and enforced ACLs")
    command_line.add_argument("--leader-changes", action="store_true", help="kill the leader and move its partition while clients read")
    command_line.add_argument("--power-cuts", type=int, default=0, help="how many; they need root")
    options, report, disk = driver.parse(command_line), Report(), None
    with contextlib.ExitStack() as stack:
        if options.power_cuts:
            enter_private_mounts()
            disk = stack.enter_context(small_disk(options.scratch, 6000))
        proxy = stack.enter_context(Proxy(stack.enter_context(s3_server(options))))
        cluster = Deployment(options, proxy.endpoint, 4, secured=options.secured)
        if disk:
            for broker in cluster.brokers:
                broker.data = disk.mountpoint / broker.home.name
        scenario = Scenario(stack.enter_context(Twins(stack.enter_context(cluster), ["java", "confluent-kafka"])), proxy, disk)
        faults = [scenario.leader_kill, scenario.reassignment] if options.leader_changes else []
        faults += [scenario.bucket_outage, *[scenario.power_cut] * options.power_cuts]
        for step in [scenario.reads_from_both_tiers, *faults, scenario.backup, scenario.cluster_restore, scenario.clients_continue]:
            with report.test(f"{options.bucket}: {step.__name__.replace('_', ' ')}"):
                step()
            if report.failed():
                break
    report.finish(cluster)


if __name__ == "__main__":
    main()
