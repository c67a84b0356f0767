"""On a secured broker, Confluent's serializers work with the least permissions, and with no fewer."""

import argparse
import contextlib

import pytest
from confluent_kafka.admin import AclOperation

from harness.closed import CERTIFICATE, Closed
from schemas.clients import ClientError, PythonClient, Sample, schema_id
from schemas.servers import Endpoint, registry_settings


@pytest.fixture(scope="module")
def secured(options):
    cluster = Closed(argparse.Namespace(**vars(options) | {"brokers": 1}), **registry_settings())
    try:
        Endpoint(cluster.broker).wait_serving()
        yield cluster
    finally:
        cluster.stop()


def client_of(security):
    if "cert" in security:
        return PythonClient({"ssl.ca.location": security["ca"], "ssl.certificate.location": security["cert"], "ssl.key.location": security["key"]})
    return PythonClient({"ssl.ca.location": security["ca"], "basic.auth.user.info": f"{security['user']}:{security['password']}"})


@contextlib.contextmanager
def refused(status):
    with pytest.raises(ClientError) as caught:
        yield
    assert caught.value.status == status, caught.value


def needs_exactly(secured, principal, permissions, action):
    """The action fails without any one of the permissions. Returns its result with all of them."""
    for operation, subject in permissions:
        secured.allow(principal, operation, f"subject:{subject}")
    for operation, subject in permissions:
        secured.revoke(principal, operation, f"subject:{subject}")
        with refused(403):
            action()
        secured.allow(principal, operation, f"subject:{subject}")
    return action()


@pytest.mark.parametrize(("kind", "mechanism"), [("AVRO", "SCRAM-SHA-256"), ("PROTOBUF", "SCRAM-SHA-512"), ("JSON", CERTIFICATE)])
def test_least_privilege(secured, kind, mechanism):
    url, sample = Endpoint(secured.broker).url, Sample(kind, kind.lower(), 1)
    private = client_of(secured.operator).write(url, Sample(kind, f"private_{kind}", 1))
    principal, security = secured.user(f"producer-{kind}", mechanism)
    writing = [(AclOperation.WRITE, sample.subject), (AclOperation.WRITE, sample.reference_name), (AclOperation.READ, sample.reference_name)]
    record = needs_exactly(secured, principal, writing, lambda: client_of(security).write(url, sample))
    for action in [lambda client: client.delete_subject(sample.subject), lambda client: client.set_compatibility(sample.subject, "NONE"),
                   lambda client: client.set_compatibility(level="NONE"), lambda client: client.get_schema(schema_id(private), sample.reference_name)]:
        with refused(403), client_of(security).connect(url) as client:
            action(client)

    principal, security = secured.user(f"consumer-{kind}", mechanism)
    reader, reading = client_of(security), [(AclOperation.READ, sample.subject), (AclOperation.READ, sample.reference_name)]
    assert needs_exactly(secured, principal, reading, lambda: reader.read(url, sample, record)) == sample.value
    with reader.connect(url) as client:
        assert set(client.get_subjects()) == {sample.subject, sample.reference_name}
    # A producer that registers nothing needs no more than a consumer.
    for uses_latest in (False, True):
        assert PythonClient(reader.settings, {"auto.register.schemas": False, "use.latest.version": uses_latest}).write(url, sample) == record


def test_a_login_is_required(secured):
    _, security = secured.user("forgetful", "SCRAM-SHA-256")
    for stranger in [PythonClient({"ssl.ca.location": security["ca"]}), client_of(security | {"password": "wrong"})]:
        with refused(401), stranger.connect(Endpoint(secured.broker).url) as client:
            client.get_subjects()
