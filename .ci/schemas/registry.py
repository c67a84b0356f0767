"""A test double of an outside schema registry, for the console's tests and for benchmarks. It parses and checks nothing."""

import http.server
import json
import threading
import urllib.parse
from typing import Any, Self

from harness.ports import HOST

Json = dict[str, Any]


class Registry:
    def __init__(self) -> None:
        self.schemas: list[Json] = []
        self.subjects: dict[str, list[int]] = {}
        self.lock = threading.Lock()
        self.server = http.server.ThreadingHTTPServer((HOST, 0), handler_of(self))
        self.url = f"http://{HOST}:{self.server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.server.shutdown()
        self.server.server_close()

    def register(self, subject: str, request: Json) -> int:
        """Returns the schema's ID."""
        schema = stored(request)
        if schema not in self.schemas:
            self.schemas.append(schema)
        schema_id, versions = self.schemas.index(schema) + 1, self.subjects.setdefault(subject, [])
        if schema_id not in versions:
            versions.append(schema_id)
        return schema_id

    def respond(self, method: str, target: str, body: bytes) -> tuple[int, Json]:
        url = urllib.parse.urlsplit(target)
        match method, [urllib.parse.unquote(segment) for segment in url.path.strip("/").split("/")]:
            case "GET", ["schemas", "ids", number]:
                return (200, self.schemas[int(number) - 1]) if 0 < int(number) <= len(self.schemas) else not_found(40403)
            case "POST", ["subjects", subject, "versions"]:
                return 200, {"id": self.register(subject, json.loads(body))}
            case _, ["subjects", subject, *_] if subject not in self.subjects:
                return not_found(40401)
            case "GET", ["subjects", subject, "versions", version]:
                return self.version(subject, len(self.subjects[subject]) if version == "latest" else int(version))
        return not_found(404)

    def version(self, subject: str, version: int) -> tuple[int, Json]:
        if not 0 < version <= len(self.subjects[subject]):
            return not_found(40402)
        schema_id = self.subjects[subject][version - 1]
        return 200, {"subject": subject, "version": version, "id": schema_id, **self.schemas[schema_id - 1]}


def stored(request: Json) -> Json:
    """Like Confluent's registry, this omits the type of an Avro schema and an empty list of references."""
    return {name: request[name] for name in ("schema", "schemaType", "references") if request.get(name) not in (None, "AVRO", [])}


def not_found(code: int) -> tuple[int, Json]:
    return 404, {"error_code": code, "message": "not found"}


def handler_of(registry: Registry) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            with registry.lock:
                response = registry.respond(self.command, self.path, request)
            body = json.dumps(response[1]).encode()
            self.send_response(response[0])
            self.send_header("Content-Type", "application/vnd.schemaregistry.v1+json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, *_: Any) -> None:
            pass

    return Handler
