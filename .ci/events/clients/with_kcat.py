"""kcat. It reports success only by its exit status, so each `send` is one run of it, with a new producer ID."""

import subprocess

from events.clients.protocol import BOOTSTRAP, Record, Sends, report, report_result, serve, start


def kcat(name: str) -> list[str]:
    return ["setpriv", "--pdeathsig", "KILL", "kcat", "-b", BOOTSTRAP, "-X", f"client.id={name}"]


def send(name: str, topic: str, records: list[Record]) -> None:
    lines = b"".join((record.key + b"=" if record.key else b"") + record.value + b"\n" for record in records)
    run = subprocess.run([*kcat(name), "-P", "-t", topic, "-K=", "-X", "enable.idempotence=true"], input=lines, capture_output=True, check=False)
    report_result(name, records, run.returncode and (run.stderr[-200:] or run.returncode))


def produce(name: str, topic: str, sends: Sends) -> None:
    for records in sends:
        start(name, send, topic, records)


def consume(name: str, topics: list[str], _committed: bool) -> None:
    command = [*kcat(name), "-G", name, "-u", "-X", "auto.offset.reset=earliest", *topics]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        for line in process.stdout or ():
            report("read", name, line.strip())
    raise ChildProcessError(f"kcat ended with status {process.returncode}")


serve(produce, None, consume)
