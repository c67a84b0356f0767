"""A real Kubernetes control plane, with three nodes in three zones and a stand-in for their kubelets.

The stand-in runs pods as processes, does not restart them, and also serves `kubectl exec`. Everything uses fixed ports and
writes /etc/hosts, so run it in private network, mount and PID namespaces. State goes into ./kubernetes.
"""

import base64
import datetime
import json
import os
import secrets
import shlex
import ssl
import subprocess
import sys
import time
import urllib.request
from pathlib import Path
from typing import Any

from harness.report import DEADLINE, until
from stages.manual_shell import Server
from stages.packages import is_ready

from helm.pods import ZONE_LABEL, Manifest, Pod, create_pod

CONDA_PACKAGES = ("etcd=3.4.16", "kubernetes-server=1.34.3", "kubernetes-client=1.34.3")
SERVER = "https://127.0.0.1:6443"
PODS_MAX = 5
VOLUMES = 12


class ControlPlane:
    def __init__(self, home: Path) -> None:
        self.home, self.token = home, secrets.token_hex()
        request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 -keyout tls.key -out tls.crt"
        subprocess.run(request.split(), cwd=home, check=True, capture_output=True)
        self.tls = ssl.create_default_context(cafile=home / "tls.crt")
        (home / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        (home / "config").write_text(json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": "tls.crt"}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        }))

    def call(self, method: str, path: str, body: Manifest | None = None) -> Any:
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        request = urllib.request.Request(SERVER + path, json.dumps(body).encode() if body else None, headers, method=method)
        with urllib.request.urlopen(request, timeout=DEADLINE, context=self.tls) as response:
            return json.load(response)

    def is_up(self) -> bool:
        try:
            return bool(self.call("GET", "/api/v1/namespaces/default"))
        except OSError:
            return False

    def start(self) -> None:
        def serve(line: str) -> Server:
            return Server(" ".join(line.split()), dict(os.environ), self.home / f"{line.split()[0]}.log").start()

        serve("etcd")
        # PodTopologyLabelsAdmission is on by default from Kubernetes 1.35.
        api_server = serve("""kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1
            --endpoint-reconciler-type none --tls-cert-file tls.crt --tls-private-key-file tls.key --token-auth-file tokens
            --service-account-issuer test --service-account-key-file tls.key --service-account-signing-key-file tls.key
            --disable-admission-plugins ServiceAccount,TaintNodesByCondition --feature-gates PodTopologyLabelsAdmission=true""")
        until(DEADLINE, "the API server is up", lambda: not api_server.alive() or self.is_up(), pause=0.5)
        api_server.assert_alive()
        for zone in "abc":
            labels = {"kubernetes.io/hostname": zone, ZONE_LABEL: f"zone-{zone}"}
            self.call("POST", "/api/v1/nodes", {"metadata": {"name": zone, "labels": labels}, "status": {"capacity": {"cpu": 4, "memory": "8Gi", "pods": 10}}})
        for number in range(VOLUMES):
            spec = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
            self.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"volume-{number}"}, "spec": spec})
        common = "--kubeconfig config --leader-elect=false --secure-port 0"
        serve(f"kube-scheduler {common}")
        serve(f"kube-controller-manager {common} --controllers statefulset,persistentvolume-binder,pvc-protection,garbagecollector")


class Kubelet:
    def __init__(self, api: ControlPlane) -> None:
        self.api = api
        self.running: dict[str, tuple[Pod, Server]] = {}

    def start(self, metadata: Manifest) -> tuple[Pod, Server]:
        """Every pod starts on an empty volume."""
        namespace, (owner, ordinal) = f"namespaces/{metadata['namespace']}", metadata["name"].rsplit("-", 1)
        manifests = [self.api.call("GET", f"/apis/apps/v1/{namespace}/statefulsets/{owner}")]
        manifests += [item | {"kind": "ConfigMap"} for item in self.api.call("GET", f"/api/v1/{namespace}/configmaps")["items"]]
        stored = self.api.call("GET", f"/api/v1/{namespace}/secrets")["items"]
        decoded = {item["metadata"]["name"]: {key: base64.b64decode(value).decode() for key, value in item["data"].items()} for item in stored}
        pod = create_pod(manifests, decoded, int(ordinal), self.api.home / metadata["uid"], metadata["labels"].get(ZONE_LABEL, ""))
        # In a real pod, the broker is on logctl's default address.
        environment = {"LOGCTL_BROKERS": f"{pod.address}:9092", **pod.environment, "PATH": os.environ["PATH"]}
        (self.api.home / f"{metadata['namespace']}.{pod.name}.json").write_text(json.dumps(environment))
        return pod, Server(shlex.join(["logd", *pod.arguments]), environment, self.api.home / f"{pod.name}.log").start()

    def reconcile(self, manifest: Manifest) -> None:
        metadata = manifest["metadata"]
        uid, path = metadata["uid"], f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
        if "deletionTimestamp" in metadata:
            if uid in self.running:
                self.running.pop(uid)[1].kill()
            self.api.call("DELETE", path, {"gracePeriodSeconds": 0})
            return
        if uid not in self.running:
            self.running[uid] = self.start(metadata)
        ready = {"type": "Ready", "status": str(bool(is_ready(self.running[uid][0].address)))}
        if not any(ready.items() <= condition.items() for condition in manifest["status"]["conditions"]):
            ready["lastTransitionTime"] = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
            self.api.call("PATCH", f"{path}/status", {"status": {"phase": "Running", "conditions": [ready]}})


def run(home: Path) -> None:
    home.mkdir()
    with open("/etc/hosts", "a") as hosts:
        for ordinal in range(PODS_MAX):
            print(f"127.0.1.{ordinal + 1}", *(f"logd-{ordinal}.logd-brokers{domain}" for domain in ("", ".default.svc", ".shop.svc")), file=hosts)
    api = ControlPlane(home)
    api.start()
    (home / "ready").touch()
    kubelet = Kubelet(api)
    while True:
        for manifest in api.call("GET", "/api/v1/pods?fieldSelector=spec.nodeName!=")["items"]:
            kubelet.reconcile(manifest)
        time.sleep(0.5)


def main() -> None:
    """Without arguments, runs the cluster. Otherwise they are those of a `kubectl exec`."""
    home, arguments, namespace = Path("kubernetes").resolve(), sys.argv[1:], "default"
    if arguments[:1] == ["-n"]:
        _, namespace, *arguments = arguments
    match arguments:
        case []:
            run(home)
        case ["exec", pod, "--", *command]:
            os.execvpe(command[0], command, json.loads((home / f"{namespace}.{pod}.json").read_text()))
        case _:
            sys.exit("expected [-n NAMESPACE] exec POD -- COMMAND")


if __name__ == "__main__":
    main()
