"""kcat. It reports success only by its exit status, so each `send` is one run of it, with a new producer ID.

With the setting `one.run`, a run instead lasts until an empty `send`, and the results come only then.
"""

import subprocess
import tempfile
from collections.abc import Iterable
from itertools import chain, takewhile

from harness.continuous.protocol import BOOTSTRAP, SETTINGS, Record, Sends, report, report_result, serve, start

ONE_RUN = SETTINGS.pop("one.run", None)


def kcat(name: str, defaults: dict[str, str]) -> list[str]:
    settings = defaults | SETTINGS | {"client.id": name}
    return ["setpriv", "--pdeathsig", "KILL", "kcat", "-b", BOOTSTRAP, *(f"-X{setting}={value}" for setting, value in settings.items())]


def run(name: str, topic: str, sends: Iterable[list[Record]]) -> None:
    # Without -E, kcat exits when it has no connection.
    command = [*kcat(name, {"enable.idempotence": "true"}), "-P", "-t", topic, "-K=", *(["-E"] if ONE_RUN else [])]
    sent: list[Record] = []
    with tempfile.TemporaryFile() as errors, subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=errors, stderr=errors) as process:
        assert process.stdin
        for records in sends:
            sent += records
            lines = b"".join((record.key + b"=" if record.key else b"") + (record.value or b"") + b"\n" for record in records)
            process.stdin.write(lines + b"\n" * (4096 if ONE_RUN else 0))  # kcat reads whole blocks, and skips empty lines.
        process.communicate()
        errors.seek(0)
        report_result(name, sent, process.returncode and (errors.read()[-200:] or process.returncode))


def produce(name: str, topic: str, sends: Sends) -> None:
    for _, records in sends:
        if records and ONE_RUN:
            run(name, topic, chain([records], takewhile(bool, (later for _, later in sends))))
        elif records:
            start(name, run, topic, [records])


def consume(name: str, topics: list[str], _committed: bool) -> None:
    command = [*kcat(name, {"auto.offset.reset": "earliest"}), "-G", name, "-u", "-f", "%p %o %s\n", *topics]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        for line in process.stdout or ():
            report("read", name, line.strip())
    raise ChildProcessError(f"kcat ended with status {process.returncode}")


serve(produce, None, consume)
