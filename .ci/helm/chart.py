"""Renders the Helm chart with each file in values/, validates the result, and starts brokers from three of them.

The brokers run as processes in private network and mount namespaces, which needs root. No Kubernetes is involved.
"""

import argparse
import contextlib
import json
import os
import pathlib
import subprocess
import sys
import tomllib
import urllib.request
from collections.abc import Iterator
from typing import Any

import kubernetes_validate
import yaml
from cloudcoil.models.prometheus_operator.v1 import ServiceMonitor

from harness.report import DEADLINE, Report, until
from helm.pods import Manifest, Pod, Secrets, create_pods, issue_certificate, of_kind
from stages.packages import is_ready, run, running

HERE = pathlib.Path(__file__).resolve().parent
CHART = HERE.parent.parent / "docker/helm/logd"
NAMESPACE = "shop"
TOKEN = "token-of-the-metrics-endpoint"

LISTENER = {"name": "public", "type": "LoadBalancer", "port": 9094, "hosts": ["a", "b", "c"], "allowInsecure": True}
TLS = {"tls": {"secretName": "brokers"}, "auth": {"superUsers": ["User:admin"]}}
# Values that must not render, by a part of the error message.
REJECTED: dict[str, dict[str, Any]] = {
    "replica": {"replica": 3},
    "/config/node": {"config": {"node": {"insecure": True}}},
    "requires auth.superUsers": {"tls": TLS["tls"]},
    "auth requires tls.secretName": {"auth": {"mechanisms": ["PLAIN"]}},
    "requires metrics.tokenSecretName": {**TLS, "metrics": {"serviceMonitor": {"enabled": True}}},
    "remove config.node.rack": {"zones": {"enabled": True}, "config": {"node": {"rack": "a"}}},
    "would let anyone": {"externalListeners": [{**LISTENER, "allowInsecure": False}]},
    "one entry for each": {"externalListeners": [{**LISTENER, "hosts": ["a"]}]},
    "hosts must differ": {"externalListeners": [{**LISTENER, "hosts": ["a", "a", "b"]}]},
    "firstNodePort": {"externalListeners": [{**LISTENER, "type": "NodePort"}]},
    "without tls.migrating": {**TLS, "tls": {"secretName": "brokers", "migrating": True}, "externalListeners": [{**LISTENER, "allowInsecure": False}]},
    "require tls.secretName": {"tls": {"crlSecretName": "lists"}},
    "require each other": {"hooks": {"user": "admin"}},
    "already in use": {"externalListeners": [LISTENER, {**LISTENER, "name": "other"}]},
}


def helm_template(values: str) -> subprocess.CompletedProcess[str]:
    command = ["helm", "template", "logd", str(CHART), "--namespace", NAMESPACE, "--values", "-"]
    return subprocess.run(command, input=values, text=True, capture_output=True, timeout=DEADLINE, check=False)


def render(values: str) -> list[Manifest]:
    rendered = helm_template(values)
    assert rendered.returncode == 0, rendered.stderr
    return list(yaml.safe_load_all(rendered.stdout))


def check_schemas(manifests: list[Manifest]) -> None:
    for manifest in manifests:
        if manifest["kind"] == "ServiceMonitor":
            ServiceMonitor.model_validate(manifest, extra="forbid")
        else:
            kubernetes_validate.validate(manifest, kubernetes_validate.latest_version(), strict=True)


def check_services(manifests: list[Manifest], pods: list[Pod]) -> None:
    """Every Service reaches open ports, and an external one reaches the one broker that advertises its port."""
    services = of_kind(manifests, "Service")
    for service in services:
        name, spec = service["metadata"]["name"], service["spec"]
        selected = [pod for pod in pods if spec["selector"].items() <= pod.labels.items()]
        assert len(selected) == (1 if "statefulset.kubernetes.io/pod-name" in spec["selector"] else len(pods)), f"{name} selects {len(selected)} pods"
        open_ports = {port["containerPort"] for port in selected[0].container["ports"]}
        assert {port["port"] for port in spec["ports"]} <= open_ports, f"{name} has a port that no broker opens"
        if "type" in spec:
            (port,) = spec["ports"]
            listeners = tomllib.loads(pathlib.Path(selected[0].arguments[-1]).read_text())["kafka"]["listeners"]
            (listener,) = (listener for listener in listeners if listener["addr"].endswith(f":{port['port']}"))
            assert listener["advertise"].endswith(f":{port.get('nodePort', port['port'])}"), f"{name}: {listener}"
    for monitor in of_kind(manifests, "ServiceMonitor"):
        labels = monitor["spec"]["selector"]["matchLabels"].items()
        (scraped,) = (service for service in services if labels <= service["metadata"]["labels"].items())
        assert monitor["spec"]["endpoints"][0]["port"] in [port["name"] for port in scraped["spec"]["ports"]]


def check_earlier_values() -> None:
    """`--reuse-values` brings none of the newer keys."""
    newer = ("hooks", "remote", "s3", "stableAddresses", "terminationGracePeriodSeconds")
    assert of_kind(render(json.dumps(dict.fromkeys(newer))), "Job"), "values without the key `hooks` have no hooks"


def check_growth() -> None:
    templates = [of_kind(render(f"replicas: {count}"), "StatefulSet")[0]["spec"]["template"] for count in (1, 3, 5)]
    assert templates[0] == templates[1] == templates[2], "a change of replicas would restart the brokers"


def check_rollout_guard() -> None:
    """The hook is told of every change that restarts the pods, and no rollback is forced by a stored value."""
    def told(values: str) -> tuple[bool, list[str]]:
        jobs = [job for job in of_kind(render(values), "Job") if "before" in job["metadata"]["name"]]
        variables = {job["metadata"]["annotations"]["helm.sh/hook"]: {variable["name"]: variable["value"] for variable in
                     job["spec"]["template"]["spec"]["containers"][0]["env"]} for job in jobs}
        (checksum,) = {given["POD_TEMPLATE_CHECKSUM"] for given in variables.values()}
        return checksum != running, [event for event, given in variables.items() if given.get("FORCE_ROLLOUT") == "true"]

    running = of_kind(render("{}"), "ConfigMap")[0]["data"]["template"]
    assert told("replicas: 5") == (False, [])
    assert told("image: {tag: next}") == told("config: {topics: {auto_create: false}}") == (True, [])
    assert told("hooks: {forceRollout: true}") == (False, ["pre-upgrade"])


def create_secrets(scratch: pathlib.Path) -> Secrets:
    public = issue_certificate(scratch / "public", "*.public.test")
    del public["ca.crt"]  # as in a Secret from an ACME issuer
    return {
        "brokers": issue_certificate(scratch / "brokers", f"*.logd-brokers.{NAMESPACE}.svc", f"logd.{NAMESPACE}.svc", "node.test"),
        "public": public,
        "first-user": {"first-user": "admin:first-password"},
        "passwords": {"billing": "billing-password"},
        "metrics": {"token": TOKEN},
        "bucket": {"credentials": "aws_access_key_id=id\naws_secret_access_key=secret\n"},
        "s3": {"key": "a secret of at least thirty-two bytes"},
    }


def get(pod: Pod, path: str, headers: dict[str, str]) -> str:
    request = urllib.request.Request(f"http://{pod.address}:9644{path}", headers=headers)
    with urllib.request.urlopen(request, timeout=DEADLINE) as response:
        return str(response.read().decode())


@contextlib.contextmanager
def cluster(logd: pathlib.Path, pods: list[Pod], directory: pathlib.Path) -> Iterator[None]:
    """Runs the pods, with the names that cluster DNS and the load balancers would give them."""
    lines = [f"{pod.address} {pod.host} kafka-{ordinal}.public.test\n" for ordinal, pod in enumerate(pods)]
    (directory / "hosts").write_text("".join(lines) + f"{pods[-1].address} logd.{NAMESPACE}.svc\n")
    run("mount", "--bind", directory / "hosts", "/etc/hosts")
    with contextlib.ExitStack() as brokers:
        for pod in pods:
            brokers.enter_context(running([logd, *pod.arguments], directory / f"{pod.name}.log", env=pod.environment))
        probes = [pods[0].container[probe]["httpGet"]["path"] for probe in ("livenessProbe", "readinessProbe")]
        until(DEADLINE, "all pods are ready", lambda: all(is_ready(pod.address, path) for pod in pods for path in probes))
        run(logd.with_name("logctl"), "cluster", "health", "--wait", "healthy", env=pods[0].environment)
        yield


def check_round_trip(*logctl: object) -> None:
    run(*logctl, "produce", "invoices", input="paid\n")
    assert "paid" in run(*logctl, "consume", "invoices", "-e")


def check_default(logd: pathlib.Path, pods: list[Pod], scratch: pathlib.Path) -> None:
    with cluster(logd, pods, scratch / "default"):
        logctl = [logd.with_name("logctl"), "--brokers", f"logd.{NAMESPACE}.svc:9092"]
        run(*logctl, "topic", "create", "invoices", "--replication-factor", 3)
        check_round_trip(*logctl)


def check_secured(logd: pathlib.Path, pods: list[Pod], scratch: pathlib.Path) -> None:
    def logctl(user: str, password: str, broker: str, authority: str) -> list[object]:
        (scratch / user).write_text(password)
        login = ["--user", user, "--password-file", scratch / user]
        return [logd.with_name("logctl"), "--brokers", broker, "--tls", scratch / authority / "ca.crt", *login]

    with cluster(logd, pods, scratch / "secured"):
        exported = tomllib.loads(run(*logctl("admin", "first-password", f"logd.{NAMESPACE}.svc:9092", "brokers"), "export", "--overrides-only"))
        assert exported["topics"] == [{"name": "invoices", "partitions": 3, "replication_factor": 3}], exported
        check_round_trip(*logctl("billing", "billing-password", "kafka-1.public.test:9094", "public"))
        assert "logd_ready 1" in get(pods[0], "/metrics", {"Authorization": f"Bearer {TOKEN}"})


def check_racks(logd: pathlib.Path, pods: list[Pod], scratch: pathlib.Path) -> None:
    with cluster(logd, pods, scratch / "racks"):
        listed = run(logd.with_name("logctl"), "node", "list", "-o", "wide", env=pods[-1].environment)
        for pod, rack in zip(pods[:3], ("zone-b", "zone-a", "zone-c"), strict=True):
            assert any(pod.name in line and rack in line for line in listed.splitlines()), listed


def check_all(logd: pathlib.Path, scratch: pathlib.Path) -> None:
    run("ip", "link", "set", "lo", "up")
    report, secrets = Report(), create_secrets(scratch)
    with report.test("helm/lint"):
        run("helm", "lint", "--strict", CHART)
    with report.test("helm/rejected values"):
        for expected, values in REJECTED.items():
            rendered = helm_template(json.dumps(values))
            assert rendered.returncode != 0 and expected in rendered.stderr, f"{values}: {rendered.stderr}"
    for check in (check_earlier_values, check_growth, check_rollout_guard):
        with report.test(f"helm/{check.__name__.removeprefix('check_').replace('_', ' ')}"):
            check()
    live = {"default": check_default, "secured": check_secured, "racks": check_racks}
    value_files = {"default": "{}", **{path.stem: path.read_text() for path in sorted(HERE.glob("values/*.yaml"))}}
    for name, text in value_files.items():
        with report.test(f"helm/{name}"):
            manifests = render(text)
            check_schemas(manifests)
            pods = create_pods(manifests, secrets, scratch / name)
            check_services(manifests, pods)
            for pod in pods:
                output = run(logd, *pod.arguments, "config", "check", env=pod.environment)
                assert pod.environment["LOGD_NODE__INSECURE"] == "true" or "warning" not in output, output
            if name in live:
                live[name](logd, pods, scratch)
    report.finish()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--logd", required=True, type=pathlib.Path, help="the broker, with logctl beside it")
    parser.add_argument("--scratch", required=True, type=pathlib.Path, help="an empty directory for data and logs")
    parser.add_argument("--in-namespaces", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.in_namespaces:
        check_all(options.logd.resolve(), options.scratch.resolve())
    else:
        environment = {key: value for key, value in os.environ.items() if not key.startswith(("LOGD_", "LOGCTL_"))}
        os.execvpe("unshare", ["unshare", "--mount", "--net", sys.executable, *sys.argv, "--in-namespaces"], environment)


if __name__ == "__main__":
    main()
