"""`logctl apply` and `export` with subjects that other programs have given metadata and settings."""

import json
import pathlib

import pytest

from harness.logctl import Logctl
from harness.process import clean_environment
from harness.report import DEADLINE
from schemas.registry import Registry
from schemas.servers import registry_cluster

TYPES = ("int", "long")


@pytest.fixture
def registry(options, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in TYPES:
        pathlib.Path(f"{name}.avsc").write_text(json.dumps(name))
    with registry_cluster(options, 1) as [endpoint]:
        endpoint.call("PUT", "/config", {"compatibility": "NONE"})
        yield endpoint


@pytest.fixture
def logctl(options, registry):
    return Logctl(pathlib.Path(options.logd).with_name("logctl"), "-b", registry.broker.bootstrap, timeout=DEADLINE, environment=clean_environment())


def declare(*names):
    pathlib.Path("all.toml").write_text("".join(f"[[subjects]]\nname = 'a'\nfile = '{name}.avsc'\n" for name in names))
    return "all.toml"


def test_an_earlier_version_with_other_metadata_is_not_registered_again(registry, logctl):
    for name in TYPES:
        registry.register("a", {"schema": json.dumps(name), "metadata": {"properties": {"owner": name}}})
    logctl.output("apply", declare(*TYPES))
    assert registry.call("GET", "/subjects/a/versions") == [1, 2]


def test_a_deleted_version_does_not_return_as_the_latest(registry, logctl):
    logctl.output("apply", declare(*TYPES))
    registry.call("DELETE", "/subjects/a/versions/1")
    logctl.output("apply", "all.toml", status=1)
    assert registry.call("GET", "/subjects/a/versions") == [2]


def test_pruning_keeps_the_settings_that_a_file_cannot_declare(registry, logctl):
    registry.call("PUT", "/config/a", {"compatibility": "FULL"})
    logctl.output("apply", declare("int"), "--prune", "--yes")
    assert registry.request("GET", "/config/a")[0] == 404
    registry.call("PUT", "/config/a", {"compatibility": "FULL", "normalize": True})
    logctl.output("apply", declare("int"), "--prune", "--yes")
    assert registry.call("GET", "/config/a") == {"compatibilityLevel": "FULL", "normalize": True}


def test_a_repeated_entry_is_planned_once(logctl):
    assert logctl.output("apply", declare("int", "long", "int"), "--diff", status=6).count("version from") == 2


def test_subjects_whose_names_are_too_long_for_a_file_are_exported(registry, logctl):
    for name in TYPES:
        registry.register("x" * 300 + name, {"schema": json.dumps(name)})
    pathlib.Path("all.toml").write_text(logctl.output("export", "--overrides-only", "--subjects", "exported"))
    assert sorted(json.loads(path.read_text()) for path in pathlib.Path("exported").iterdir()) == list(TYPES)
    logctl.output("apply", "all.toml", "--diff")


@pytest.mark.parametrize("status", [403, 404])
def test_only_a_missing_endpoint_means_that_a_registry_has_no_modes(logctl, status):
    class Outside(Registry):
        def respond(self, method, target, body):
            if target.startswith("/mode/"):
                return status, {"error_code": status, "message": "no mode for you"}
            if target.startswith("/config/"):
                return 404, {"error_code": 40408, "message": "no level"}
            if method == "POST" and target.split("?")[0] == "/subjects/a" and self.subjects:
                return self.version("a", 1)
            return (200, {"compatibilityLevel": "NONE"}) if target == "/config" else super().respond(method, target, body)

    with Outside() as outside:
        done = logctl.run("apply", declare("int"), "--schema-registry", outside.url)
        assert (done.returncode == 0, list(outside.subjects)) == ((True, ["a"]) if status == 404 else (False, [])), done
        assert ("no mode for you" in done.stderr) == (status != 404), done
