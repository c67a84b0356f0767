"""The files, environment and command line of each pod of a rendered chart."""

import dataclasses
import pathlib
import re
from typing import Any

from stages.containers import DOCKER, settings
from stages.packages import run

Manifest = dict[str, Any]
Secrets = dict[str, dict[str, str]]
ZONE_LABEL = "topology.kubernetes.io/zone"


@dataclasses.dataclass
class Pod:
    name: str
    host: str
    address: str
    labels: dict[str, str]
    container: Manifest
    arguments: list[str]
    environment: dict[str, str]


def of_kind(manifests: list[Manifest], kind: str) -> list[Manifest]:
    return [manifest for manifest in manifests if manifest["kind"] == kind]


def issue_certificate(directory: pathlib.Path, *hosts: str) -> dict[str, str]:
    """A Secret as cert-manager writes it, from a new CA."""
    directory.mkdir()
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "90"]
    run(*request, "-subj", f"/CN={directory.name} CA", "-addext", "keyUsage=critical,keyCertSign", "-keyout", "ca.key", "-out", "ca.crt", cwd=directory)
    names = ",".join(f"DNS:{host}" for host in hosts)
    extensions = ["basicConstraints=CA:FALSE", "extendedKeyUsage=serverAuth,clientAuth", f"subjectAltName={names}"]
    signing = ["-CA", "ca.crt", "-CAkey", "ca.key", *(word for extension in extensions for word in ("-addext", extension))]
    run(*request, *signing, "-subj", "/CN=logd", "-keyout", "tls.key", "-out", "tls.crt", cwd=directory)
    return {name: (directory / name).read_text() for name in ("tls.crt", "tls.key", "ca.crt")}


def volume_files(volume: Manifest, manifests: list[Manifest], secrets: Secrets) -> dict[str, str]:
    config_maps = {manifest["metadata"]["name"]: manifest["data"] for manifest in of_kind(manifests, "ConfigMap")}
    files: dict[str, str] = {}
    for source in volume.get("projected", {}).get("sources", [volume]):
        if "configMap" in source:
            files |= config_maps[source["configMap"]["name"]]
        if "secret" in source:
            files |= secrets[source["secret"].get("secretName") or source["secret"]["name"]]
    return files


def create_pod(manifests: list[Manifest], secrets: Secrets, ordinal: int, directory: pathlib.Path) -> Pod:
    """Writes the pod's volumes below `directory`. Its paths point there, and it binds a loopback address of its own."""
    (stateful_set,) = of_kind(manifests, "StatefulSet")
    metadata, spec = stateful_set["metadata"], stateful_set["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    name, address = f"{metadata['name']}-{ordinal}", f"127.0.1.{ordinal + 1}"
    root = directory / name

    def localized(text: str) -> str:
        return re.sub(r"/(etc|var/lib)/logd", lambda path: f"{root}{path[0]}", text).replace("0.0.0.0", address)

    claims = [claim["metadata"] for claim in spec["volumeClaimTemplates"]]
    volumes = {volume["name"]: volume for volume in [*spec["template"]["spec"].get("volumes", []), *claims]}
    for mount in container["volumeMounts"]:
        target = root / mount["mountPath"].lstrip("/")
        target.mkdir(parents=True)
        for file, text in volume_files(volumes[mount["name"]], manifests, secrets).items():
            (target / file).write_text(localized(text))
            (target / file).chmod(0o440)

    environment = {key: localized(value) for key, value in settings((DOCKER / "Dockerfile").read_text()).items()}

    def expanded(text: str) -> str:
        return localized(re.sub(r"\$\((\w+)\)", lambda reference: environment[reference[1]], text))

    fields = {"metadata.name": name, "metadata.namespace": metadata["namespace"], f"metadata.labels['{ZONE_LABEL}']": ""}
    for variable in container["env"]:
        source = variable.get("valueFrom")
        environment[variable["name"]] = fields[source["fieldRef"]["fieldPath"]] if source else expanded(variable["value"])
    labels = {**spec["template"]["metadata"]["labels"], "statefulset.kubernetes.io/pod-name": name}
    host = f"{name}.{spec['serviceName']}.{metadata['namespace']}.svc"
    return Pod(name, host, address, labels, container, [expanded(word) for word in container.get("args", [])], environment)


def create_pods(manifests: list[Manifest], secrets: Secrets, directory: pathlib.Path) -> list[Pod]:
    replicas = of_kind(manifests, "StatefulSet")[0]["spec"]["replicas"]
    return [create_pod(manifests, secrets, ordinal, directory) for ordinal in range(replicas)]
