"""Container images of the programs under test, and of the last release."""

import hashlib
import io
import json
import re
import runpy
import subprocess
import tarfile
from pathlib import Path

from harness import releases
from harness.driver import ROOT

# The manual's name for a user's registry.
REPOSITORY = "registry.example.com/logd"
RELEASE, RELEASE_VERSION = "1388736", "0.1.5"


def shared_libraries(program: Path) -> bytes:
    """A layer, because the programs of CI are not static."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as libraries:
        for library in re.findall(r"/\S+", subprocess.run(["ldd", program], text=True, capture_output=True, check=False).stdout):
            libraries.add(library)
        libraries.add("/etc/ld.so.cache")
    return layer.getvalue()


def write_image(programs: Path, version: str, target: Path) -> None:
    """The image of docker/package, with the libraries that its programs need."""
    packed = runpy.run_path(str(ROOT / "docker/package"))["image"](programs, version, "amd64", 0)
    with tarfile.open(fileobj=io.BytesIO(packed)) as image:
        files = {member.name: file.read() for member in image if (file := image.extractfile(member))}
    (manifest,) = json.loads(files["manifest.json"])
    config, layer = json.loads(files.pop(manifest["Config"])), shared_libraries(programs / "logd")
    config["rootfs"]["diff_ids"].append(f"sha256:{hashlib.sha256(layer).hexdigest()}")
    config["history"].append({"created_by": "shared libraries"})
    manifest = {"Config": "config.json", "RepoTags": [f"logd:{version}", f"{REPOSITORY}:{version}"], "Layers": [*manifest["Layers"], "libraries.tar"]}
    files |= {"libraries.tar": layer, "config.json": json.dumps(config).encode(), "manifest.json": json.dumps([manifest]).encode()}
    with tarfile.open(target, mode="w") as image:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            image.addfile(member, io.BytesIO(content))


def unpack_release(directory: Path) -> None:
    """Its programs, its image, and its chart in docker/helm/logd."""
    releases.install(directory)
    write_image(directory, RELEASE_VERSION, directory / "image.tar")
    chart = subprocess.check_output(["git", "-C", ROOT, "archive", RELEASE, "docker/helm/logd"])
    subprocess.run(["tar", "-x", "-C", directory], input=chart, check=True)
