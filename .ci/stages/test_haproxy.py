"""kcat behind HAProxy with both versions of the PROXY protocol: health checks pass, and the broker sees the client's address."""

import subprocess
from pathlib import Path

from harness import broker as brokers
from harness.driver import CI
from harness.logctl import Logctl
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until

# HAProxy connects from this address. Its clients, and the test's own connections, come from HOST.
PROXY_ADDRESS = "127.0.0.9"


def run(*command, given=""):
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert done.returncode == 0, f"{command}: {done.stderr[-1000:]}"
    return done.stdout


def start_haproxy(binary, broker, port, option):
    config = broker.home / "haproxy.cfg"
    config.write_text(f"""
global
    maxconn 100
defaults
    mode tcp
    timeout connect 10s
    timeout client 2m
    timeout server 2m
    option log-health-checks
listen kafka
    bind {HOST}:{port}
    server logd {broker.bootstrap} source {PROXY_ADDRESS} {option} check inter 200ms
""")
    with (broker.home / "haproxy.log").open("w") as log:
        return subprocess.Popen([binary, "-db", "-f", config], stdout=log, stderr=log)


def check_client(options, broker, proxy):
    until(DEADLINE, "a health check passes", lambda: "succeeded" in (broker.home / "haproxy.log").read_text())
    run("kcat", "-b", proxy, "-P", "-t", "proxied", given="one\ntwo\n")
    consume = ["kcat", "-b", proxy, "-q", "-u", "-X", "auto.offset.reset=earliest", "-G", "readers", "proxied"]
    output = broker.home / "consumed"
    with output.open("w") as file, subprocess.Popen(consume, stdout=file) as consumer:
        try:
            until(DEADLINE, "the records arrive", lambda: output.read_text() == "one\ntwo\n")
            logctl = Logctl(Path(options.logd).with_name("logctl"), timeout=DEADLINE)
            [group] = logctl.query("group", "describe", "readers", "--brokers", proxy)
        finally:
            consumer.kill()
    assert [member["host"].lstrip("/") for member in group["members"]] == [HOST], group
    assert "closed by the broker" not in broker.log_text(), broker.log_tail()


def main():
    options = brokers.arguments(__doc__)
    report = Report()
    run("bash", "-c", 'source "$0" && unpack_debian haproxy "$1/haproxy"', str(CI / "harness/install.sh"), options.scratch)
    binary = Path(options.scratch) / "haproxy/usr/sbin/haproxy"
    for option in ("send-proxy", "send-proxy-v2"):
        port = free_port()
        settings = {"LOGD_KAFKA__PROXY_PROTOCOL_FROM": PROXY_ADDRESS, "LOGD_KAFKA__ADVERTISE": f"{HOST}:{port}"}
        broker = brokers.make(options, settings=settings).start()
        try:
            with report.test(f"haproxy/{option}"), start_haproxy(binary, broker, port, option) as haproxy:
                try:
                    check_client(options, broker, f"{HOST}:{port}")
                finally:
                    haproxy.kill()
        finally:
            broker.stop()
    report.finish(broker)


if __name__ == "__main__":
    main()
