"""Nothing secret stands in what a closed cluster and its clients have written or told."""

import base64
import pathlib
import subprocess

from harness.closed import OWN, Closed


def spelt(secret: bytes) -> set[bytes]:
    """How bytes show in a text: as they are, as base64, as hex digits, and as Rust prints a list."""
    return {secret, base64.b64encode(secret), secret.hex().encode(), ", ".join(map(str, secret[:12])).encode()}


def told(cluster: Closed) -> dict[str, bytes]:
    """What brokers and logctl say when asked."""
    first = cluster.members()[0]
    logctl = [cluster.logctl, "--brokers", first.bootstrap, "--tls", cluster.own / "admin", "-o", "json"]
    asked = {"logd config print": [first.binary, "config", "print"], **{f"logctl {' '.join(words)}": [*logctl, *words] for words in (
        ["topic", "list"], ["group", "list"], ["cluster", "health"], ["node", "list"], ["doctor"])}}
    answers = {}
    for name, command in asked.items():
        done = subprocess.run(command, env=first.environment(), capture_output=True, timeout=60)
        assert done.stdout, f"{name} says nothing: {done.stderr.decode()}"
        answers[name] = done.stdout + done.stderr
    return answers | {f"the metrics of {broker.bootstrap}": broker.metrics().encode() for broker in cluster.members()}


def written(cluster: Closed) -> dict[str, bytes]:
    """Every file of the run, but for those that hold secrets by order."""
    files = {str(path.relative_to(cluster.home)): path for path in cluster.home.rglob("*") if path.is_file()}
    return {name: path.read_bytes() for name, path in files.items() if not name.startswith(OWN)}


def search(cluster: Closed, texts: dict[str, bytes]) -> None:
    """What checks a login is in the metadata, and has to be: it shows that the search finds what there is."""
    needles = {needle: name for name, secret in cluster.secrets_now().items() for needle in spelt(secret)}
    data = tuple(str(broker.data.relative_to(cluster.home)) for broker in cluster.members())
    found = {(name, place) for place, text in texts.items() for needle, name in needles.items() if needle in text}
    due = {(name, place) for name, place in found if name.endswith("server key") and place.startswith(data)}
    assert due, "not even the keys that brokers must have were found"
    assert found == due, f"secrets stand where they should not: {sorted(found - due)}"
