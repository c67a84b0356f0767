"""Tests `logd-bench compare` as its users run it: every kind of workload, the report, and cleanup after failures."""

import argparse
import contextlib
import html
import json
import os
import pathlib
import signal
import subprocess
import tempfile
import unittest
from xml.etree import ElementTree

from confluent_kafka import Consumer, Producer, TopicPartition
from harness.broker import Logd
from harness.disk import small_disk
from harness.namespaces import enter_private_mounts
from harness.ports import HOST, free_port
from harness.report import until

DEADLINE = 300
SATURATE = {"connectionsPerBroker": 2, "requestsInFlight": 2, "partitionsPerRequest": 3}


class CompareTest(unittest.TestCase):
    def setUp(self):
        self.home = pathlib.Path(tempfile.mkdtemp(dir=args.scratch))
        self.data, self.out, self.log = self.home / "data", self.home / "out", self.home / "output"
        self.logd = f"--system=logd:{args.logd}"

    def workload(self, **fields):
        path = self.home / f"{len(list(self.home.glob('*.yaml')))}.yaml"
        common = {"brokers": 1, "partitionsPerTopic": 4, "messageSize": 100, "warmupSeconds": 0.1, "durationSeconds": 0.3}
        path.write_text(json.dumps(common | fields))
        return path

    def start(self, *arguments, rounds=1, warmup=0, settle=0, **environment):
        command = [args.bench, "compare", f"--data-dir={self.data}", f"--out={self.out}", f"--rounds={rounds}", f"--cluster-warmup={warmup}", *arguments]
        self.spawn([*command, f"--disk-settle={settle}"], environment)

    def spawn(self, command, environment):
        with self.log.open("w") as log:
            self.bench = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | environment)
        self.addCleanup(self.bench.wait)
        self.addCleanup(self.bench.kill)

    def start_endless(self, *arguments):
        self.start(*arguments, self.workload(name="endless", producerRate=200, durationSeconds=3600))
        until(DEADLINE, "the load runs", lambda: "endless: running" in self.log.read_text() or self.bench.poll() is not None)
        self.assertIsNone(self.bench.poll(), self.log.read_text())

    def brokers(self):
        pids = []
        for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if bytes(self.data / "logd-bench-") in path.read_bytes():
                    pids.append(int(path.parent.name))
        return pids

    def expect_exit(self, status, message):
        self.assertEqual(self.bench.wait(DEADLINE), status, self.log.read_text())
        self.assertIn(message, self.log.read_text())
        self.assertEqual(self.brokers(), [])
        self.assertEqual(list(self.data.glob("logd-bench-*")), [])

    def trials(self):
        return json.loads((self.out / "results.json").read_text())["trials"]

    def test_workloads_and_report(self):
        self.start(
            f"--system=<b>&=logd:{args.logd}",
            self.workload(saturate=SATURATE, warmupSeconds=0),
            self.workload(saturate=SATURATE, topics=2),
            self.workload(producerRate=500, topics=2, producersPerTopic=2, subscriptionsPerTopic=2, consumerPerSubscription=2, keyDistributor="RANDOM_NANO"),
            self.workload(producerRate=5000, consumerBacklogSizeGB=0.0003, keyDistributor="KEY_ROUND_ROBIN"),
            self.workload(name="<b>sweep", sweep={"startRate": 800, "p99LimitMs": 0.001}, subscriptionsPerTopic=0),
        )
        self.expect_exit(0, "batches/s")
        saturated, _, groups, backlog, sweep = self.trials()
        self.assertEqual(saturated["verified_records"], saturated["measurements"][0]["acknowledged"])
        self.assertGreater(saturated["measurements"][0]["brokers"][0]["peak_threads"], 1)
        self.assertGreater(groups["measurements"][0]["end_to_end_latency"]["p99_ms"], 0)
        self.assertGreater(backlog["verified_records"], 3000)
        self.assertEqual([step["offered_rate"] for step in sweep["measurements"][-3:]], [400, 200, 100])

        page = (self.out / "report.html").read_text()
        self.assertNotRegex(page, "<b>|src=|href=")
        for chart in "1-throughput-by-partitions.svg", "2-latency-by-load.svg":
            self.assertIn("<b>&", "".join(ElementTree.parse(self.out / chart).getroot().itertext()))

        # The same trials, split over two files, merge into one section.
        results = json.loads((self.out / "results.json").read_text())
        for name, part in ("a.json", slice(1)), ("b.json", slice(1, None)):
            (self.home / name).write_text(json.dumps(results | {key: results[key][part] for key in ("workloads", "trials")}))
        subprocess.run([args.bench, "report", "a.json", "b.json", "--out=."], cwd=self.home, check=True, capture_output=True)
        for tag in "<section", "<tr", "<circle":
            self.assertEqual((self.home / "report.html").read_text().count(tag), page.count(tag))

    def applications(self):
        """One small workload of each kind. All but the first share their topics."""
        paced = {"producers": 2, "readers": 3, "rate": 100}
        return [
            self.workload(name="closed", topics=2, stream={"producers": 2, "readers": 1}),
            self.workload(name="transaction", repeat={"operation": "transaction", "clients": 2}),
            self.workload(name="sessions", stream=paced),
            self.workload(name="no-sessions", stream=paced | {"fetchSessions": False}),
            *(self.workload(name=name, repeat={"operation": name, "clients": 2}) for name in ("commit", "metadata", "endOffsets")),
        ]

    def check_applications(self):
        trials = {trial["workload"]: trial for trial in self.trials()}
        measured = {name: trial["measurements"][0] for name, trial in trials.items()}
        self.assertEqual(len(trials), 7)
        for name, measurement in measured.items():
            self.assertGreater(measurement["acknowledged"], 0, name)
            self.assertGreater(measurement["brokers"][0]["cpu_seconds"], 0, name)
        for name in "sessions", "no-sessions":
            self.assertEqual(measured[name]["acknowledged"], 30)
            self.assertGreater(trials[name]["verified_records"], 40)
        self.assertGreater(trials["closed"]["verified_records"], measured["closed"]["acknowledged"])
        self.assertGreater(trials["transaction"]["verified_records"], 4 * measured["transaction"]["acknowledged"])
        self.assertGreaterEqual(measured["metadata"]["partitions_listed"], 4)
        self.assertEqual(sum(measured["closed"]["leader_counts"]), 8)
        for row in "transactions/s", "commits/s", "CPU per record", "CPU per request", "CPU per listing":
            self.assertIn(row, self.log.read_text())

    def test_applications(self):
        self.start(self.logd, "--brokers=3", *self.applications(), warmup=1)
        self.expect_exit(0, "without fetch sessions")
        self.check_applications()

        results = json.loads((self.out / "results.json").read_text())
        for trial in results["trials"]:
            trial["cpu_shortage"] = {"sessions": "paced", "commit": "closed_loop"}.get(trial["workload"])
        (self.home / "short.json").write_text(json.dumps(results))
        report = subprocess.run([args.bench, "report", "short.json", "--out=."], cwd=self.home, check=True, capture_output=True, text=True)
        for text in report.stdout, html.unescape((self.home / "report.html").read_text()):
            self.assertIn("sessions: broker CPU per record, µs (logd: short of CPU in 1/1 rounds, not comparable)", text)
            self.assertIn("commit: commits/s (logd: short of CPU in 1/1 rounds, clients compete)", text)
            self.assertEqual(text.count("logd: short of CPU"), 4, "each in its table and in the summary")

    def test_applications_on_kafka(self):
        self.start("--system=kafka", f"--kafka-home={args.tools / 'java'}", *self.applications())
        self.expect_exit(0, "Apache Kafka")
        self.check_applications()

    def test_logd_inherits_the_profile_path_and_exits_cleanly(self):
        wrapper, profile = self.home / "logd", self.home / "profile"
        wrapper.write_text(f'#!/bin/sh\ntrap : TERM\n"{args.logd}" "$@" && echo "$1" >> "$LLVM_PROFILE_FILE"\n')
        wrapper.chmod(0o755)
        # The first cluster is suspended when the run ends.
        systems = f"--system=a=logd:{wrapper}", f"--system=b=logd:{wrapper}"
        self.start(*systems, self.workload(repeat={"operation": "metadata", "clients": 1}), rounds=2, LLVM_PROFILE_FILE=str(profile))
        self.expect_exit(0, "a / b")
        self.assertEqual(profile.read_text().split().count("--data-dir"), 2)

    def test_clusters_alternate(self):
        self.start(self.logd, f"--system=other=logd:{args.logd}", self.workload(saturate=SATURATE, brokers=3), rounds=2, warmup=1)
        self.expect_exit(0, "logd / other")
        self.assertEqual([trial["system"] for trial in self.trials()], ["other", "logd", "logd", "other"])
        self.assertNotIn("not warm", self.log.read_text())

    def test_kafka(self):
        if args.full:
            self.start("--system=kafka", "--system=kafka-sync", "--brokers=3", self.workload(producerRate=100), XDG_CACHE_HOME=str(self.home))
        else:
            self.start("--system=kafka-sync", f"--kafka-home={args.tools / 'java'}", self.workload(saturate=SATURATE))
        self.expect_exit(0, "Apache Kafka")
        self.assertRegex(self.log.read_text(), r"\(kafka-sync: [^()]*not warm\)")

    def test_disk_and_memory(self):
        cold = {"coldRead": True, "partitions": 1, "messageSize": 100, "saturate": SATURATE}
        workloads = {"saturate": SATURATE}, {"saturate": SATURATE, "memoryAfterBatches": 50}, {"producerRate": 200, "bulkLoad": cold}
        # No disk can prove in 10 ms that it has settled.
        self.start(self.logd, "--disk-baseline", *(self.workload(**fields) for fields in workloads), settle=0.01)
        self.expect_exit(0, "disk not settled)")
        written, memory, beside = self.trials()
        self.assertGreater(written["measurements"][0]["disk_bytes_per_second"], 0)
        self.assertGreaterEqual(memory["measurements"][0]["acknowledged"], 4 * 50)
        self.assertEqual(beside["caveats"].count("disk not settled"), 2, "before the trial, and after the eviction")
        for row in "all replicas / synced appends", "anonymous RSS per replica":
            self.assertIn(row, self.log.read_text())

    def test_sustained_streams(self):
        stream = {"producers": 2, "readers": 2}
        common = {"durationSeconds": 2, "topicConfig": {"retention.ms": 3600000}}
        paced = self.workload(name="paced", stream=stream, rateOf={"workload": "highest", "share": 0.1}, coldBacklogGB=0.002, **common)
        self.start(self.logd, paced)
        self.expect_exit(1, "select that workload too")

        self.start(self.logd, paced, self.workload(name="highest", stream=stream | {"lagMax": 1000}, **common))
        self.expect_exit(0, "paced: latency p99.9, ms")
        highest, beside = (trial["measurements"][0] for trial in self.trials())
        self.assertEqual(beside["offered_rate"], max(1, int(highest["records_per_second"] * 0.1)))
        self.assertEqual(beside["acknowledged"] + beside["unsent"], 2 * beside["offered_rate"])
        self.assertGreater(beside["bulk_bytes_per_second"], 0)
        for measurement in highest, beside:
            self.assertEqual(sum(second["records"] for second in measurement["seconds"]), 2 * measurement["acknowledged"])
            self.assertEqual(measurement["deleted_records"], 0)
        self.assertEqual(len(list(self.out.glob("*-by-time.svg"))), 2)
        self.assertIn("warning: logd-bench is a debug build", self.log.read_text())

    def test_a_given_rate_and_marked_seconds(self) -> None:
        self.start(self.logd, "sustained-rate", "--rate=200")
        self.expect_exit(1, "--rate needs a workload with a fixed rate")

        self.start(self.logd, "sustained-latency", "single-record", "--brokers=1", "--rate=200", "--duration=1.5", "--warmup=0")
        self.expect_exit(0, "median of each second's highest latency")
        for measurement in (trial["measurements"][0] for trial in self.trials()):
            self.assertEqual(measurement["offered_rate"], 200)
            marks = [second["marked"] for second in measurement["seconds"] if second["latency_max_ms"] > 0]
            self.assertEqual(measurement["marked_seconds"], sum(marks))
            self.assertEqual(measurement["unmarked_latency"] is None, all(marks))
            if not any(marks):
                self.assertEqual(measurement["unmarked_latency"], measurement["end_to_end_latency"])

    def check_compressed_batches(self, trials: int) -> None:
        self.assertEqual(len(self.trials()), trials)
        for trial in self.trials():
            measurement = trial["measurements"][0]
            batches = measurement["batches"]
            self.assertEqual(batches["records"], measurement["acknowledged"], trial["workload"])
            self.assertGreaterEqual(trial["verified_records"], batches["records"], trial["workload"])
            self.assertLess(batches["bytes"], 300 * batches["records"], trial["workload"])

    def test_compressed_batches(self) -> None:
        short = "--brokers=1", "--rate=5000", "--duration=0.3", "--warmup=0", f"--kafka-home={args.tools / 'java'}"
        self.start(self.logd, "compressed-1", "compressed-20", "compressed-java", "codecs", *short)
        self.expect_exit(0, "compressed-java: broker CPU per batch")
        self.check_compressed_batches(7)

    def test_secured_clusters(self) -> None:
        short = "--rate=5000", "--duration=0.3", "--warmup=0"
        self.start(self.logd, "compressed-secured", *short)
        self.expect_exit(0, "with TLS, SCRAM and ACLs")
        self.check_compressed_batches(1)

        kafka = "--system=kafka", f"--kafka-home={args.tools / 'java'}", f"--brokers={3 if args.full else 1}"
        self.start(*kafka, "compressed-1", "--secured", *short, PATH=f"{args.logd.parent}:{os.environ['PATH']}")
        self.expect_exit(0, "with TLS, SCRAM and ACLs")
        self.check_compressed_batches(1)

    def test_launch_stops_restarted_brokers(self):
        launch = [args.bench, "launch", self.logd, "--brokers=3", f"--data-dir={self.data}", f"--out={self.out}"]
        self.spawn([*launch, "--", "scale", "--replicas=3", "--partitions=3", "--idle=0"], {})
        self.expect_exit(0, "| 3 | logd |")

    def test_launch_with_a_witness_survives_a_broker(self):
        launch = [args.bench, "launch", self.logd, "--witness", f"--data-dir={self.data}", f"--out={self.out}"]
        self.spawn([*launch, "--", "failover", "--replicas=2", "--partitions=2", "--fault=kill", "--rounds=1", "--seconds=1"], {})
        self.expect_exit(0, "| kill | logd |")
        self.assertRegex(self.log.read_text(), r"(?m)\| 0 \|[^|]*\|$", "records failed")

    def test_remote_cluster_with_tls_and_a_login(self):
        pki, users, config = self.home / "pki", self.home / "users", self.home / "client.properties"
        for words in ["init", pki], ["issue", pki, "--broker", HOST]:
            subprocess.run([args.logd.with_name("logctl"), "ca", *words], check=True, capture_output=True)
        users.write_text("bench:the-right-password\n")
        settings = {
            "LOGD_TLS__CERT_FILE": f"{pki}/{HOST}/tls.crt", "LOGD_TLS__KEY_FILE": f"{pki}/{HOST}/tls.key",
            "LOGD_AUTH__MECHANISMS": "SCRAM-SHA-512", "LOGD_AUTH__SUPER_USERS": "User:bench", "LOGD_AUTH__FIRST_USER_FILE": str(users),
        }
        broker = Logd(args.logd, self.home, settings, admin=free_port()).start(wait=False)
        self.addCleanup(broker.discard)
        probe = [args.logd, "healthcheck", "--admin-addr", broker.admin]
        until(DEADLINE, "the broker is ready", lambda: broker.assert_alive() or subprocess.run(probe, capture_output=True).returncode == 0)
        for password, status, message in ("the-right-password", 0, "batches/s"), ("a-wrong-password", 1, f"cannot use {broker.bootstrap}"):
            login = f"sasl.mechanism=SCRAM-SHA-512\nsasl.username=bench\nsasl.password={password}\n"
            config.write_text(f"security.protocol=SASL_SSL\nssl.ca.location={pki}/ca.crt\n{login}")
            self.start(f"--system=remote:{broker.bootstrap}", f"--client-config=remote:{config}", self.workload(saturate=SATURATE | {"requestsInFlight": 200}))
            self.expect_exit(status, message)
            self.assertNotIn(password, self.log.read_text() + (self.out / "results.json").read_text())

    def test_malformed_workload(self):
        self.start(self.logd, self.workload(producerRat=1))
        self.expect_exit(1, "unknown field `producerRat`")

    def test_missing_java(self):
        self.start(self.logd, "--system=kafka", PATH=str(self.home), JAVA_HOME="")
        self.expect_exit(1, "Kafka needs Java 17")

    def test_failed_system_does_not_stop_the_others(self):
        self.start(f"--system=bad=logd:{args.logd}", self.logd, "--set=bad:limits.requests_in_flight=many", self.workload(saturate=SATURATE))
        self.expect_exit(1, "bad failed: broker 1 exited")
        self.assertEqual([trial["system"] for trial in self.trials()], ["logd"])

    def test_dying_broker(self):
        self.start_endless(self.logd, "--brokers=3")
        os.kill(self.brokers()[0], signal.SIGKILL)
        self.expect_exit(1, "exited with signal: 9")

    def test_full_disk(self):
        with small_disk(self.home, 1024) as disk:
            self.data = disk.mountpoint
            self.start_endless(self.logd)
            disk.fill(leave_mb=100)
            self.expect_exit(1, "the disk is full")

    def test_interrupt_keeps_finished_trials(self):
        self.start_endless(self.logd, f"--system=other=logd:{args.logd}", self.workload(saturate=SATURATE))
        self.bench.send_signal(signal.SIGINT)
        self.expect_exit(130, "Interrupted")
        self.assertEqual(len(self.trials()), 1)
        self.assertIn("Interrupted", (self.out / "report.html").read_text())

    def test_running_and_suspended_brokers_die_with_the_harness(self):
        self.start_endless(self.logd, f"--system=other=logd:{args.logd}")
        suspended = ["(stopped)" in pathlib.Path(f"/proc/{pid}/status").read_text() for pid in self.brokers()]
        self.assertCountEqual(suspended, [True, False])
        self.bench.kill()
        until(DEADLINE, "the brokers are gone", lambda: not self.brokers())

    def test_duplicate_on_a_remote_cluster(self):
        broker = Logd(args.logd, self.home, {"LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0"}, auto_create=False).start()
        self.addCleanup(broker.discard)
        config = {"bootstrap.servers": broker.bootstrap}
        producer = Producer(config)

        def topics():
            return [name for name in producer.list_topics(timeout=DEADLINE).topics if name.startswith("logd-bench-")]

        self.start_endless(f"--system=remote:{broker.bootstrap}")
        [topic] = topics()
        with contextlib.closing(Consumer(config | {"group.id": "copier"})) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            producer.produce(topic, consumer.poll(DEADLINE).value())
        producer.flush(DEADLINE)
        self.expect_exit(1, "verification failed: duplicated record")
        self.assertEqual(topics(), [])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for option in "--bench", "--logd", "--tools", "--scratch":
        parser.add_argument(option, required=True, type=lambda text: pathlib.Path(text).resolve())
    parser.add_argument("--full", action="store_true", help="fetch Kafka, and run it with three brokers")
    args, rest = parser.parse_known_args()
    enter_private_mounts()
    unittest.main(argv=[parser.prog, *rest], verbosity=2)
