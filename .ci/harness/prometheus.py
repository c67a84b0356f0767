"""A Prometheus process owned by a test, and the dashboard queries to run on it."""

import json
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any, Self

from harness.ports import HOST, free_port
from harness.report import until

ROOT = Path(__file__).resolve().parents[2]
GRAFANA = ROOT / "grafana"
ALERTS = GRAFANA / "alerts.yaml"


def dashboards() -> dict[str, Any]:
    return {path.name: json.loads(path.read_text()) for path in sorted((GRAFANA / "dashboards").glob("*.json"))}


def panels_of(dashboard: dict[str, Any]) -> list[Any]:
    """Includes the panels inside collapsed rows."""
    return [panel for outer in dashboard["panels"] for panel in (outer, *outer.get("panels", []))]


def with_values(expression: str) -> str:
    """Expands variables as Grafana does when "All" is selected."""
    values = {"$__rate_interval": "1m", "$__range": "1h", "$__interval": "15s", "$job": "logd"}
    for name, value in values.items():
        expression = expression.replace(name, value)
    return re.sub(r"\$\{?\w+\}?", ".*", expression)


def get(url: str) -> str:
    """Fetches a local URL, ignoring any proxy in the environment."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=30) as response:
        return str(response.read(), "utf-8")


class Prometheus:
    def __init__(self, binaries: Path, home: Path, targets: list[str], rules: Path = ALERTS) -> None:
        self.home, self.binaries = home, binaries
        self.address = f"{HOST}:{free_port()}"
        self.config = home / "prometheus.yml"
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(rules)],
            "scrape_configs": [{"job_name": "logd", "static_configs": [{"targets": targets}]}],
        }
        self.config.write_text(json.dumps(config))

    def __enter__(self) -> Self:
        command = [
            str(self.binaries / "prometheus"),
            f"--config.file={self.config}",
            f"--storage.tsdb.path={self.home / 'tsdb'}",
            f"--web.listen-address={self.address}",
        ]
        with (self.home / "prometheus.log").open("wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            until(60, "Prometheus is ready", self.ready)
        except AssertionError:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def ready(self) -> bool:
        assert self.process.poll() is None, f"Prometheus exited: see {self.home / 'prometheus.log'}"
        try:
            return "Ready" in get(f"http://{self.address}/-/ready")
        except OSError:
            return False

    def call(self, path: str, **parameters: str) -> dict[str, Any]:
        try:
            response = json.loads(get(f"http://{self.address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{parameters}: {error.read().decode()}") from None
        assert response["status"] == "success", response
        return dict(response["data"])

    def query(self, expression: str) -> list[dict[str, Any]]:
        return list(self.call("query", query=expression)["result"])

    def rules(self) -> list[dict[str, Any]]:
        return [rule for group in self.call("rules")["groups"] for rule in group["rules"]]
