"""What a change of `replicas` does, with Helm and with the rendered chart."""

import json
import ssl
import urllib.request
from base64 import b64encode
from pathlib import Path

import yaml

from harness.report import DEADLINE, until
from helm.application import application
from helm.release import CHART, PASSWORD, Release, command

SECURED = {
    "tls": {"secretName": "logd-tls"},
    "auth": {"mechanisms": ["SCRAM-SHA-512"], "superUsers": ["User:admin", "User:CN=logd"], "firstUserSecretName": "logd-admin"},
    "config": {"schema_registry": {"listen": "0.0.0.0:8081"}},
}


def assert_shares(release: Release, count: int) -> None:
    release.wait_until_settled()
    replicas = {pod: broker["replicas"] for pod, broker in release.brokers().items()}
    assert replicas.keys() == {f"logd-{ordinal}" for ordinal in range(count)}, replicas
    assert min(replicas.values()) >= 0.8 * max(replicas.values()), f"the shares are uneven: {replicas}"


def scale(release: Release, count: int) -> None:
    before = release.processes()
    release.upgrade({"replicas": count})
    assert_shares(release, count)
    after = release.processes()
    assert all(after[pod] == before[pod] for pod in before.keys() & after.keys()), "a broker has restarted"
    assert not any(restarts for _, restarts in after.values()), f"a container has crashed: {after}"


def volumes(release: Release) -> dict[str, str]:
    return {claim["metadata"]["name"]: claim["spec"]["volumeName"] for claim in release.get("pvc")["items"]}


def registry(release: Release, path: str, body: object = None) -> object:
    headers = {"Authorization": f"Basic {b64encode(f'admin:{PASSWORD}'.encode()).decode()}", "Content-Type": "application/json"}
    request = urllib.request.Request(f"https://logd.{release.namespace}.svc:8081{path}", json.dumps(body).encode() if body else None, headers)
    with urllib.request.urlopen(request, timeout=DEADLINE, context=ssl.create_default_context(cafile="tls/ca.crt")) as response:
        return json.load(response)


def upgrade_and_scale(previous: Path) -> None:
    """A secured release with the registry goes from the last release's chart through 3, 5, 3 and 5 brokers."""
    command("ctr", "images", "import", previous / "image.tar")
    release = Release("shop")
    release.create_certificate(Path("tls"))
    release.secret("logd-admin", {"first-user": f"admin:{PASSWORD}"})
    release.upgrade(SECURED, previous / "docker/helm/logd")
    release.logctl("topic", "create", "orders", "-p", 12)
    claims, brokers = volumes(release), release.brokers()
    with application("orders", release.login(Path("tls"))):
        release.upgrade({})
        assert volumes(release) == claims
        assert {pod: (now["node_id"], now["rpc_address"]) for pod, now in release.brokers().items()} == {
            pod: (then["node_id"], then["rpc_address"]) for pod, then in brokers.items()}
        registry(release, "/subjects/orders-value/versions", {"schema": '"string"'})
        assert "orders-value" in release.logctl("schema", "list")
        assert "services" in release.logctl("doctor")
        for count in (5, 3, 5):
            scale(release, count)
        assert len(volumes(release)) == 5 and registry(release, "/subjects") == ["orders-value"]
        release.helm("test")
        assert "has 3 replicas" in release.refused({"replicas": 2})
        assert {broker["duty"] for broker in release.brokers().values()} == {"active"}
        assert "require TLS" in release.refused({"tls": {"secretName": ""}, "auth": {"mechanisms": [], "superUsers": [], "firstUserSecretName": ""}})
        release.helm("rollback", 4)
        release.wait_for_rollout()
        assert_shares(release, 3)


def sync(release: Release, replicas: int) -> None:
    """Applies the rendered chart as Argo CD does, which runs the hooks of an upgrade also for an installation."""
    rendered = release.helm("template", CHART, "-f", release.write_values({"replicas": replicas}))
    manifests = [(manifest["metadata"].get("annotations", {}), manifest) for manifest in yaml.safe_load_all(rendered)]

    def run_hooks(event: str) -> None:
        hooks = [(int(marks["helm.sh/hook-weight"]), manifest) for marks, manifest in manifests if event in marks.get("helm.sh/hook", "")]
        for _, hook in sorted(hooks, key=lambda weighted: weighted[0]):
            release.kubectl("replace", "--force", "-f", "-", stdin=json.dumps(hook))
            if hook["kind"] == "Job":
                release.kubectl("wait", "--for=condition=Complete", f"--timeout={3 * DEADLINE}s", f"job/{hook['metadata']['name']}")

    run_hooks("pre-upgrade")
    release.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(manifest for marks, manifest in manifests if "helm.sh/hook" not in marks))
    release.wait_for_rollout()
    run_hooks("post-upgrade")


def rendered_chart(_: Path) -> None:
    """Without Helm's state, a release grows from one broker to four, shrinks to three and grows again."""
    release = Release("shop")
    sync(release, 1)
    release.logctl("topic", "create", "orders", "-p", 12)
    first = release.processes()["logd-0"]
    with application("orders", release.bootstrap):
        for count in (3, 4, 3, 4):
            sync(release, count)
            release.wait_until_settled()
            brokers = release.brokers()
            assert len(brokers) == count and all(broker["replicas"] for broker in brokers.values()), brokers
    assert release.processes()["logd-0"] == first


def evict(release: Release, pod: str) -> None:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    before = release.processes()[pod]
    release.kubectl("create", "--raw", f"/api/v1/namespaces/{release.namespace}/pods/{pod}/eviction", "-f", "-", stdin=json.dumps(eviction))
    until(2 * DEADLINE, f"{pod} is replaced and ready", lambda: release.processes().get(pod, before) != before and release.is_ready(pod), 1)


def interrupted_shrinking(_: Path) -> None:
    """A shrinking that takes too long resumes, its idle pod blocks no eviction, and a release without a ready pod refuses only a shrinking."""
    release = Release("shop")
    release.upgrade({"replicas": 4})
    release.logctl("topic", "create", "orders", "-p", 12)
    release.bench("produce", "orders", "--records", 20_000, "--size", 1000, "--duration", "2m")
    with application("orders", release.bootstrap):
        release.logctl("cluster", "config", "set", "logd.rpc.learner_bytes_per_second=10000")
        output = release.refused({"replicas": 3, "hooks": {"timeoutSeconds": 10}})
        assert "in logd-3 is assigned" in output and "The same command resumes" in output, output
        pods = release.processes()
        release.logctl("cluster", "config", "unset", "logd.rpc.learner_bytes_per_second")
        until(2 * DEADLINE, "logd-3 is idle", lambda: "stays idle" in release.kubectl("logs", "logd-3", "--tail=1"), 2)
        release.upgrade({})
        assert release.processes() == pods and "runs in logd-3" in release.helm("test", "--logs", fails=True)
        for pod in ("logd-3", "logd-1"):
            until(DEADLINE, "the budget allows an eviction", lambda: release.get("pdb/logd")["status"]["disruptionsAllowed"], 1)
            evict(release, pod)
        assert "logd-3" not in release.brokers() and "stays idle" in release.kubectl("logs", "logd-3")
        assert "empty ones" in release.refused({"fullnameOverride": "other"})
        # Kubernetes rejects this StatefulSet, after the hook has succeeded.
        release.refused({"replicas": 3, "storage": {"size": "1Gi"}})
        assert "logd-3" not in release.get("configmap/logd-deployed")["data"]["hosts"]
        scale(release, 3)
    release.kubectl("cordon", "node")
    release.kubectl("delete", "pods", "-l", "app.kubernetes.io/name=logd")
    release.kubectl("patch", "statefulset/logd", "--field-manager=test", "-p", '{"spec": {"template": {"spec": {"nodeSelector": {"is": "nowhere"}}}}}')
    until(DEADLINE, "the pods have the patch", lambda: "nodeSelector" in release.pods().get("logd-2", {}).get("spec", {}), 1)
    release.kubectl("delete", "pods", "-l", "app.kubernetes.io/name=logd")
    release.kubectl("uncordon", "node")
    until(DEADLINE, "the pods wait for a node", lambda: len(release.pods()) == 3, 1)
    assert "no pod was removed" in release.refused({"replicas": 2, "hooks": {"timeoutSeconds": 10}})
    release.helm("upgrade", CHART, "-f", release.write_values({"config": {"topics": {"auto_create": False}}}))
