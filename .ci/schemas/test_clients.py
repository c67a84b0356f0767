"""Confluent's Python serializers, franz-go and a Node client use the registry of three brokers, also while those are killed."""

import itertools
import random
import signal

from harness.background import Background
from harness.report import DEADLINE, until
from schemas.clients import FORMATS, ClientError, Sample, schema_id, start_clients
from schemas.servers import registry_cluster


def test_clients_share_ids_and_records(options, cleanup):
    clients = start_clients(cleanup)
    urls = dict(zip(clients, (endpoint.url for endpoint in cleanup.enter_context(registry_cluster(options, 3))), strict=True))
    # Writers and readers. franz-go has no codecs, and the Node client writes Protobuf without message indexes.
    pairs = {"JSON": list(itertools.permutations(clients, 2)), "AVRO": [("python", "node"), ("node", "python")], "PROTOBUF": [("python", "node")]}
    for kind, first in itertools.product(FORMATS, clients):
        sample = Sample(kind, f"{first}_{kind}", 1)
        registered = schema_id(clients[first].write(urls[first], sample))
        records = {name: client.write(urls[name], sample) for name, client in clients.items()}
        assert set(map(schema_id, records.values())) == {registered}, sample
        for writer, reader in pairs[kind]:
            assert clients[reader].read(urls[reader], sample, records[writer]) == sample.value, (sample, writer, reader)


class Application(Background):
    """Evolves one topic's schema after another, and reads each record back through another broker."""

    def __init__(self, name, client, endpoints, seed):
        super().__init__()
        self.name, self.client, self.endpoints, self.chance = name, client, endpoints, random.Random(f"{seed} {name}")
        self.records, self.outages = {}, 0

    def call(self, method, *arguments):
        """Chooses brokers as a load balancer would, and repeats only after an outage. A schema that is not found fails the test."""
        def attempt():
            endpoint = self.chance.choice([endpoint for endpoint in self.endpoints if endpoint.broker.alive()] or self.endpoints)
            try:
                return method(endpoint.url, *arguments)
            except ClientError as error:
                if error.status != 0 and error.status < 500:
                    raise
                self.outages += 1
        return until(DEADLINE, f"{self.name} gets a response", attempt, pause=0.2)

    def work(self):
        for number, kind in enumerate(itertools.cycle(FORMATS)):
            if self.stopping.is_set():
                return
            for sample in (Sample(kind, f"{self.name}{number}", version) for version in (1, 2)):
                self.records[sample] = self.call(self.client.write, sample)
                assert self.call(self.client.read, sample, self.records[sample]) == sample.value
            try:
                self.call(self.client.write, Sample(kind, sample.topic, 0))
            except ClientError as error:
                assert error.status == 409, error
            else:
                raise AssertionError(f"{sample.subject} accepted an incompatible schema")


def wait_for_every_format(applications):
    goals = {application: len(application.records) + 2 * len(FORMATS) for application in applications}

    def reached():
        for application in applications:
            if application.problem:
                raise application.problem
        return all(len(application.records) >= goal for application, goal in goals.items())
    until(2 * DEADLINE, "every client registers schemas of every format", reached)


def test_no_registration_is_lost_while_brokers_are_killed(options, cleanup, seed):
    clients = start_clients(cleanup)
    endpoints = cleanup.enter_context(registry_cluster(options, 3))
    applications = [Application(name, client, endpoints, seed) for name, client in clients.items()]
    for application in applications:
        cleanup.callback(application.stopping.set)
        application.start()
    for victims in [*([endpoint] for endpoint in endpoints), endpoints]:
        wait_for_every_format(applications)
        for victim in victims:
            victim.broker.send_signal(signal.SIGKILL)
        for victim in victims:
            victim.broker.kill()
        if victims != endpoints:
            wait_for_every_format(applications)
        for victim in victims:
            victim.broker.start(wait=False)
        for victim in victims:
            until(DEADLINE, "the restarted broker is ready", victim.broker.ready)
    wait_for_every_format(applications)
    for application in applications:
        application.stop(DEADLINE)

    acknowledged = {sample: schema_id(record) for application in applications for sample, record in application.records.items()}
    print({application.name: f"{len(application.records)} schemas, {application.outages} failed requests" for application in applications})
    expected = {key for sample in acknowledged for key in [(sample.subject, sample.version), (sample.reference_name, 1)]}
    for endpoint in endpoints:
        stored = {(version["subject"], version["version"]): version["id"] for version in endpoint.call("GET", "/schemas")}
        assert set(stored) == expected, "a version is missing, or a repeated request has added one"
        assert len(set(stored.values())) == len(stored), "two schemas have one ID"
        assert {sample: stored[sample.subject, sample.version] for sample in acknowledged} == acknowledged
    for application in applications:
        for sample, record in application.chance.sample(list(application.records.items()), 12):
            assert application.call(application.client.read, sample, record) == sample.value
