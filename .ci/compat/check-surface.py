#!/usr/bin/env python3
"""Looks whether everything that programs and people may have come to use is still there, and means the same.

check-surface.py LOGD LOGCTL                    against every surface-*.json; exit status 0 or 1
check-surface.py LOGD LOGCTL --write RELEASE    writes surface-RELEASE.json instead
"""

import contextlib
import json
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

sys.dont_write_bytecode = True

import kit  # noqa: E402
import raw  # noqa: E402
import transactions  # noqa: E402

ROUTES = ["/livez", "/readyz", "/startupz", "/metrics", "/v1/status", "/there/is/no/such"]
# Labels whose values dashboards and alerts name; those of the others are the users' own.
WORDS = {"direction", "fate", "place", "reason", "stage", "step", "way"}
# Keys of JSON whose values scripts compare.
SAYS = {"applies", "duty", "kind", "result", "source", "status"}


# Commands, flags and their defaults, from --help.


def help_of(program, path=()):
    """By command line: what it takes. Goes down into subcommands."""
    name = " ".join([Path(program).name, *path])
    text = run([program, *path, "--help"]).stdout
    told, section, entry, found = {"aliases": [], "options": {}}, "", None, {}
    usage = re.search(r"^Usage: (.*)$", text, re.M)[1].split(" ", 1 + len(path))[1 + len(path) :]
    # Names of arguments are for readers; that they are needed, or may be repeated, is for scripts.
    usage = re.sub(r"<[^>]*>", "<>", re.sub(r"\[(?!OPTIONS)[^\]]*\]", "[]", usage[0] if usage else ""))
    told["usage"] = usage.replace("[OPTIONS]", "").split()
    for line in text.splitlines():
        if re.match(r"\S.*:$", line):
            section, entry = line[:-1], None
        elif section == "Commands" and (command := re.match(r"  (\S+)  ", line)):
            if command[1] != "help":
                found |= help_of(program, (*path, command[1]))
                alias = re.search(r"\[alias(?:es)?: ([^\]]*)\]", line)
                found[f"{name} {command[1]}"]["aliases"] = alias[1].split(", ") if alias else []
        elif option := re.match(r" +(?:(-\w), )?(--[\w-]+)(?:[ =](<[^>]*>|\[[^\]]*\]))?(\.\.\.)?(?:  |$)", line):
            entry = [line]
            short, long, value, many = option.groups()
            told["options"][long] = {"short": short, "value": bool(value), "many": bool(many), "text": entry}
        elif entry is not None:
            entry.append(line)
    for option in told["options"].values():
        text = " ".join(option.pop("text"))
        default, env = re.search(r"\[default: ([^\]]*)\]", text), re.search(r"\[env: (\w+)=", text)
        values = re.search(r"\[possible values: ([^\]]*)\]", text)
        option["default"], option["env"] = default and default[1], env and env[1]
        option["values"] = values[1].split(", ") if values else re.findall(r" - (\w+):", text)
    return {name: told} | found


def printed(lines):
    """By section and key what `config print` shows: a value, and what stands behind it."""
    section = ""
    for line in lines.splitlines():
        if line.startswith("["):
            section = line.strip("[]")
        elif setting := re.match(r"(\w+) = (.*?)(?: +# (.*))?$", line):
            yield f"{section}.{setting[1]}", json.loads(setting[2]), setting[3]


def settings_of(logd):
    """Each with its default, and whether it can be set while brokers run."""
    lines = run([logd, "config", "print", "--effective"]).stdout
    return {key: {"default": value, "applies": note.removeprefix("default; ")} for key, value, note in printed(lines)}


def layers_of(logd, folder):
    """What holds where a file, the environment and a flag say something."""
    path, places = Path(folder) / "layers.toml", ("topics.default_partitions", "topics.retention_bytes", "kafka.addr")
    path.write_text('[topics]\ndefault_partitions = 2\nretention_bytes = 2\n[kafka]\naddr = "127.0.0.1:2"\n')
    env = {"LOGD_TOPICS__RETENTION_BYTES": "3", "LOGD_KAFKA__ADDR": "127.0.0.1:3"}
    lines = run([logd, "config", "print", "--config", path, "--kafka-addr", "127.0.0.1:4"], env).stdout
    return {key: value for key, value, _ in printed(lines) if key in places}


# Running things. Every command is told where to ask: its own defaults may be somebody else's brokers.


WHERE = {"LOGCTL_BROKERS": "127.0.0.1:0", "LOGCTL_RPC": "127.0.0.1:0"}


def run(command, env=None, stdin="", seconds=180):
    command = [str(part) for part in command]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds, env=kit.clean_env(WHERE | (env or {})))


def shape(value, path="", found=None):
    """Every place in some JSON with the types that it has, or with its words where scripts compare those."""
    found = {} if found is None else found
    kinds = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number", type(None): "null"}
    words = isinstance(value, str) and path.rsplit(".", 1)[-1] in SAYS
    found.setdefault(path, set()).add(f"={value}" if words else kinds[type(value)])
    if isinstance(value, list):
        for item in value:
            shape(item, path + "[]", found)
    if isinstance(value, dict):
        if isinstance(value.get("kind"), str):
            path += f"({value['kind']})"
        for key, item in value.items():
            shape(item, f"{path}.{'*' if key.isdigit() else key}", found)
    return found


def shape_of_all(text):
    """Of one document, or of one a line."""
    reader, found, at = json.JSONDecoder(), {}, 0
    text = text.strip()
    while at < len(text):
        value, at = reader.raw_decode(text, at)
        shape(value, "", found)
        while at < len(text) and text[at].isspace():
            at += 1
    return {path: sorted(types) for path, types in sorted(found.items())}


class Cluster:
    """Three brokers, made and ended by `logctl dev`, and what commands about them answered."""

    def __init__(self, logd, logctl, folder):
        self.logd, self.logctl, self.folder, self.answers = logd, logctl, Path(folder), {}
        self.dir, self.ids = self.folder / "dev", [1, 2, 3]
        while True:
            base = kit.free_port()
            ports = [base + offset for offset in (0, 1, 2, 552, 553, 562, 563, 572, 573)]
            if all(map(kit.is_free, ports)):
                break
        self.base, self.kafka, self.admin = base, [f"127.0.0.1:{p}" for p in ports[:3]], [f"127.0.0.1:{p}" for p in ports[3::2]]
        WHERE.update(LOGCTL_BROKERS=",".join(self.kafka), LOGCTL_RPC=",".join(f"127.0.0.1:{p}" for p in ports[4::2]))

    def say(self, line, expected=0, stdin="", env=None, fill=None):
        """Runs a line of logctl with -o json and keeps its exit status and its JSON's shape under that line.
        B1 to B3 stand for the numbers that the brokers of `dev` have in the cluster: whoever comes first is 1."""
        words = [(fill or {}).get(word, word) for word in line.split()]
        words = [re.sub(r"\bB([123])\b", lambda b: str(self.ids[int(b[1]) - 1]), str(word)) for word in words]
        if words[0] == "dev":
            words += ["--dir", self.dir]
        answer = run([self.logctl, *words, "-o", "json"], env, stdin)
        if expected not in (None, answer.returncode) and "--write" in sys.argv:
            sys.exit(f"logctl {line}: {answer.returncode} instead of {expected}\n{answer.stdout}{answer.stderr}")
        try:
            told = shape_of_all(answer.stdout)
        except ValueError:
            told = {"": ["no JSON"]}
        self.answers[f"logctl {line}"] = {"exit": answer.returncode, "json": told}
        return answer

    def exits(self, name, command, **more):
        """For what has no JSON."""
        self.answers[name] = {"exit": run(command, **more).returncode, "json": {}}


def within(seconds, holds):
    """Waits until `holds`. If it never does, the comparison reports what is wrong."""
    deadline = time.monotonic() + seconds
    while not holds() and time.monotonic() < deadline:
        time.sleep(0.3)


def topics_and_groups(cluster):
    say = cluster.say
    say("topic create orders bills -p 3 -r 3 -c retention.ms=86400000")
    say("topic create orders", 1)
    say("topic create orders --if-not-exists")
    say("topic create another --dry-run")
    say("topic create single -p 1 -r 1 -c cleanup.policy=compact -c compression.type=gzip")
    say("topic list --internal")
    say("produce orders -K, -H a=b -z zstd", stdin="".join(f"key-{n},{n}\n" for n in range(30)))
    say("produce orders -p 1 -H from=shop", stdin="as it is\n")
    say("produce nothing", 3, stdin="x\n")
    say("produce single -K, -p 0", stdin="a,1\na,2\n")
    say("topic describe orders")
    say("topic describe nothing", 3)
    say("topic describe orders nothing", 1)
    say("consume orders -e --offset start")
    say("consume orders -g billing -e --offset start")
    say("consume orders -n 1 -p 0 --offset -1 -f %t/%p/%o\\n")
    cluster.reader = subprocess.Popen([cluster.logctl, "consume", "orders", "-g", "live"], env=kit.clean_env(WHERE), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    within(30, lambda: '"Stable"' in say("group describe live", None).stdout)
    say("group list")
    say("group describe billing")
    say("group describe nothing", 3)
    say("bench produce load --records 200 --size 100 --partitions 2 -z lz4 --rate 1000")
    say("bench consume load")
    say("topic delete bills -y")
    say("topic delete nothing -y", 3)


def operations(cluster):
    say = cluster.say
    for line in ("info", "health", "quorum", "config set num.partitions=2", "config describe", "config describe --node B1",
                 "config unset num.partitions", "rebalance cancel"):
        say(f"cluster {line}")
    say("cluster config set nonsense=1", 1)
    for line in ("list", "describe B2", "drain B3 --watch"):
        say(f"node {line}")
    say("topic create uneven -p 9 -r 1")  # none of it on a drained broker, so that there is something to level
    say("node resume B3")
    say("cluster rebalance plan")
    say("cluster rebalance run")
    say("node describe 77", 3)
    say("partition list --topic orders")
    say("partition describe orders/0")
    say("partition describe nothing/0", 3)
    say("partition transfer-leader orders/0 --to B2")
    say("partition move single/0 --to B2,B3 --watch")
    say("partition cancel-move single/0", 1)
    say("partition move load/0 --to B1")
    say("cluster health --wait healthy")


def odd_clients(cluster):
    """For metrics that count what goes wrong."""
    leader = cluster.kafka[2]
    producer, epoch = raw.new_producer(leader)
    for address in cluster.kafka:
        raw.produce(address, "orders", 0, producer, epoch, 5, [b"gap"], 1)
    host, port = leader.split(":")
    with socket.create_connection((host, int(port)), 10) as client:
        client.sendall(struct.pack(">i", -5) + b"no request")
        client.recv(1)
    cluster.say("cluster config set --node B3 max.connections.per.ip=1")
    for _ in range(20):  # until the broker applies it
        with socket.create_connection((host, int(port)), 10), socket.create_connection((host, int(port)), 10) as second:
            second.settimeout(0.5)
            with contextlib.suppress(TimeoutError):
                with contextlib.suppress(ConnectionError):
                    second.recv(1)
                break
    within(40, lambda: measure(cluster).get("logd_group_lag_records", {}).get("labels"))  # which are counted now and then
    cluster.reader.send_signal(signal.SIGINT)
    cluster.answers["logctl consume, interrupted"] = {"exit": cluster.reader.wait(30), "json": {}}
    cluster.say("cluster config unset --node B3 max.connections.per.ip")


def a_broker_less(cluster):
    cluster.say("dev status")
    cluster.say("dev logs -n 1")
    cluster.say("dev kill 3")
    within(60, lambda: cluster.say("cluster health", None).returncode == 6)
    within(60, lambda: cluster.say("partition recover single/0 --dry-run", None).returncode == 0)
    cluster.say("dev start 3")
    cluster.say("cluster health --wait healthy --timeout 1m")


def of_7423c59(cluster):
    """Behind all that earlier releases recorded, so that it changes none of that."""
    say = cluster.say
    say("topic create later -p 1 -r 3")
    say("produce later -K,", stdin="a,1\nb,2\nc,3\n")
    say("consume later -g again -e --offset start --committed")
    hand = transactions.ByHand(cluster.kafka[0], "later", 1)
    hand.start(600_000)
    hand.add(0)
    for line in ("txn list", "txn describe later", "txn abort later -y", "topic list --sizes", "topic describe later --configs",
                 "topic alter later -c retention.ms=1d", "topic offsets later --at -1h", "group seek again --to start",
                 "group seek again --to start --execute", "group lag again", "group seek copy --to-group again --execute",
                 "group delete-offsets copy --topic later -y", "topic trim later --before 1 -p 0 -y"):
        say(line)
    say("group lag again --fail-above 0", 6)
    say("group delete again -y")
    say("topic add-partitions later --to 2")
    say("txn describe nothing", 3)
    say("security check", 6)
    measure_more(cluster, cluster.admin)


def closed(cluster):
    """One broker with certificates."""
    pki, password = cluster.folder / "pki", cluster.folder / "password"
    password.write_text("a password\n")
    fill = {"PKI": pki, "FILE": password, "CA": pki / "ca.crt"}
    for line in ("init PKI", "issue PKI --broker 127.0.0.1", "issue PKI --user admin", "renew PKI", "show PKI"):
        cluster.say(f"ca {line}", fill=fill)
    env = {f"LOGD_TLS__{key}_FILE": str(pki / "127.0.0.1" / name) for key, name in (("CERT", "tls.crt"), ("KEY", "tls.key"), ("CA", "ca.crt"))}
    env |= {"LOGD_AUTH__MECHANISMS": "SCRAM-SHA-512", "LOGD_AUTH__SUPER_USERS": "User:CN=admin"}
    broker = kit.Broker(cluster.logd, cluster.folder / "closed", env=env)
    where = {"LOGCTL_BROKERS": broker.kafka, "LOGCTL_RPC": broker.rpc, "LOGCTL_TLS": str(pki / "admin")}
    try:
        broker.start().wait_ready()
        within(30, lambda: cluster.say("user set ann --new-password-file FILE", None, env=where, fill=fill).returncode == 0)
        for line in ("topic create secret --tls CA --user ann --password-file FILE", "topic list --tls CA --user bob --password-file FILE"):
            cluster.say(line, None, env=where, fill=fill)
        for line in ("user list", "acl allow User:ann --consume orders* --group ann", "acl deny User:ann --operation all --topic secret",
                     "acl list", "quota set --of-user ann --produce 1MiB --consume 2MiB", "quota list", "security denied",
                     "security check --timeout 1m", "quota delete --of-user ann", "acl delete --principal User:ann -y", "user delete ann"):
            cluster.say(line, env=where)
        measure_more(cluster, [broker.admin])
    finally:
        broker.stop()


def offline(cluster):
    data, exits = cluster.dir / "node-1" / "data", cluster.exits
    fill = {"DATA": data}
    cluster.say("debug dump DATA", fill=fill)
    cluster.say("debug dump DATA --rows", fill=fill)
    segments = [log for log in data.glob("logs/*/*.log") if b"shop" in log.read_bytes()]
    cluster.say("debug dump SEGMENT --records", fill={"SEGMENT": segments[0]})
    cluster.say("debug verify DATA", fill=fill)
    spoilt = bytearray(segments[0].read_bytes())
    spoilt[spoilt.index(b"shop")] ^= 1
    segments[0].write_bytes(spoilt)
    cluster.say("debug verify DATA", 6, fill=fill)
    cluster.answers["logctl debug verify DATA, damaged"] = cluster.answers.pop("logctl debug verify DATA")
    with socket.socket() as closed:  # bound, so that it is nobody else's, and refusing
        closed.bind(("127.0.0.1", 0))
        nobody = f"127.0.0.1:{closed.getsockname()[1]}"
        cluster.say("topic list --brokers NOBODY --timeout 1s", 5, fill={"NOBODY": nobody})
        cluster.say("cluster info --rpc NOBODY --timeout 1s", 5, fill={"NOBODY": nobody})
        exits("logd healthcheck, nobody there", [cluster.logd, "healthcheck", "--admin-addr", nobody])
    exits("logctl, wrong usage", [cluster.logctl, "topic", "list", "--nonsense"])
    exits("logd, wrong usage", [cluster.logd, "--nonsense"])
    good, bad = cluster.folder / "good.toml", cluster.folder / "bad.toml"
    good.write_text("[topics]\ndefault_partitions = 3\n")
    bad.write_text("[topics]\ndefault_partition = 3\n")
    exits("logd config check", [cluster.logd, "config", "check", "--config", good])
    exits("logd config check, a mistake", [cluster.logd, "config", "check", "--config", bad])
    exits("logd, a mistake in its settings", [cluster.logd, "--config", bad, "--data-dir", cluster.folder / "unused"])
    exits("logd recover-metadata", [cluster.logd, "recover-metadata", "--data-dir", cluster.dir / "node-2" / "data"])


def measure(cluster):
    """Metrics of all three brokers; a label or word counts when one of them shows it."""
    metrics = cluster.metrics = getattr(cluster, "metrics", {})
    for admin in cluster.admin:
        text = kit.get(f"http://{admin}/metrics")[2]
        for name, kind in re.findall(r"^# TYPE (\S+) (\S+)$", text, re.M):
            metrics.setdefault(name, {"type": kind, "labels": {}})["type"] = kind
        for name, labels in re.findall(r"^(\w+)\{(.*)\} ", text, re.M):
            family = metrics.get(name) or metrics[re.sub("_(bucket|sum|count)$", "", name)]
            for label, value in re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', labels):
                values = family["labels"].setdefault(label, [])
                if label in WORDS and value not in values:
                    values.append(value)
                    values.sort()
    return metrics


def measure_more(cluster, admins):
    """Adds the metrics of transactions and security, which appear with their use."""
    for name, metric in measure(SimpleNamespace(admin=admins)).items():
        if re.search("transaction|tls|login|denied", name):
            cluster.metrics.setdefault(name, metric)


def configs_of(address, kind, name):
    """Names and defaults under Kafka's names (DescribeConfigs 1)."""
    body = raw.ask(address, 32, 1, struct.pack(">ib", 1, kind) + raw.text(name) + struct.pack(">i?", -1, False))
    at = 4 + 4 + 2

    def text():
        nonlocal at
        (length,) = struct.unpack_from(">h", body, at)
        at += 2 + max(length, 0)
        return None if length < 0 else body[at - length : at].decode()

    text()
    at += 1
    text()
    (count,) = struct.unpack_from(">i", body, at)
    at += 4
    found = {}
    for _ in range(count):
        config, value = text(), text()
        read_only, source, _, synonyms = struct.unpack_from(">?b?i", body, at)
        at += 7
        assert not synonyms
        found[config] = {"default": value if source == 5 else None, "read_only": read_only}
    return found


def surface(logd, logctl):
    with tempfile.TemporaryDirectory(prefix="logd-compat-") as folder:
        cluster = Cluster(logd, logctl, folder)
        told = {"commands": help_of(logd) | help_of(logctl), "settings": settings_of(logd), "layers": layers_of(logd, folder)}
        quick = {"LOGD_GROUP__INITIAL_REBALANCE_DELAY_MS": "0", "LOGD_STORAGE__COMPACTION_CHECK_INTERVAL_MS": "300", "LOGD_NODE__RACK": "left"}
        try:
            up = cluster.say("dev up -n 3 --base-port BASE --logd LOGD", env=quick, fill={"BASE": cluster.base, "LOGD": logd})
            cluster.ids = [node["broker_id"] for node in json.loads(up.stdout)["nodes"]]
            topics_and_groups(cluster)
            operations(cluster)
            odd_clients(cluster)
            a_broker_less(cluster)
            told["routes"] = {}
            for route in ROUTES:
                status, kind, body = kit.get(f"http://{cluster.admin[0]}{route}")
                told["routes"][route] = {"status": status, "type": kind, "json": shape_of_all(body) if "json" in kind else {}}
            count, versions = struct.unpack_from(">i", body := raw.ask(cluster.kafka[0], 18, 0, b""), 2)[0], {}
            for at in range(count):
                api, least, most = struct.unpack_from(">hhh", body, 6 + 6 * at)
                versions[str(api)] = [least, most]
            told["apis"] = versions
            told["topic_configs"] = configs_of(cluster.kafka[0], 2, "load")
            told["broker_configs"] = configs_of(cluster.kafka[0], 4, str(cluster.ids[0]))
            cluster.exits("logd healthcheck", [logd, "healthcheck", "--admin-addr", cluster.admin[0]])
            of_7423c59(cluster)
            cluster.say("dev down")
            offline(cluster)
            closed(cluster)
        finally:
            cluster.say("dev down --volumes", None)
        return told | {"metrics": cluster.metrics, "runs": cluster.answers}


# Comparing.


def words_of(default):
    """Of a default in prose only what is a value, such as 10s: prose may be written better."""
    return re.findall(r"[^\s;,]*\d[^\s;,]*", default) if default and " " in default else default


def still_taken(old, new):
    """Whether a line that was right by the old usage is by the new one: [] may be left out, <> is needed."""

    def parts(usage):
        flags = [word for word in usage if word.startswith("--")]
        return set(flags), [word for word in usage if word not in flags][len(flags) :]

    (old_flags, old), (new_flags, new) = parts(old), parts(new)
    more = new[len(old) :]
    pairs = zip(old, new)
    return (
        new_flags <= old_flags
        and len(new) >= len(old)
        and all(word.startswith("[") for word in more)
        and all((was[0], now[0]) != ("[", "<") and (now.endswith("...") or not was.endswith("...")) for was, now in pairs)
    )


def compare(was, now):
    """Lines about what is gone or means something else."""
    for command, old in was["commands"].items():
        new = now["commands"].get(command)
        if new is None:
            yield f"command `{command}` is gone"
            continue
        if not still_taken(old["usage"], new["usage"]):
            yield f"`{command}` takes {' '.join(new['usage']) or 'nothing'}, took {' '.join(old['usage']) or 'nothing'}"
        for alias in set(old["aliases"]) - set(new["aliases"]):
            yield f"`{command}` is no longer called {alias}"
        for flag, had in old["options"].items():
            has = new["options"].get(flag)
            if has is None:
                yield f"`{command} {flag}` is gone"
                continue
            for what in ("short", "value", "many", "env"):
                if had[what] and has[what] != had[what] or what == "value" and has[what] != had[what]:
                    yield f"`{command} {flag}`: {what} is {has[what]}, was {had[what]}"
            if words_of(has["default"]) != words_of(had["default"]):
                yield f"`{command} {flag}`: its default is {has['default']}, was {had['default']}"
            if gone := set(had["values"]) - set(has["values"]):
                yield f"`{command} {flag}` no longer takes {', '.join(sorted(gone))}"
    for section in ("settings", "topic_configs", "broker_configs"):
        for name, old in was[section].items():
            new = now[section].get(name)
            if new is None:
                yield f"{section}: {name} is gone"
            elif new["default"] != old["default"]:
                yield f"{section}: the default of {name} is {new['default']}, was {old['default']}"
            elif "restart" in new.get("applies", "") and "restart" not in old["applies"] or new.get("read_only") and not old["read_only"]:
                yield f"{section}: {name} can no longer be set while brokers run"
    if now["layers"] != was["layers"]:
        yield f"file, environment and flags give {now['layers']}, gave {was['layers']}"
    for name, old in was["metrics"].items():
        new = now["metrics"].get(name)
        if new is None:
            yield f"metric {name} is gone"
            continue
        if new["type"] != old["type"]:
            yield f"metric {name} is a {new['type']}, was a {old['type']}"
        for label, words in old["labels"].items():
            if label not in new["labels"]:
                yield f"metric {name} has no label {label}"
            elif gone := set(words) - set(new["labels"][label]):
                yield f"metric {name} has no {label}={', '.join(sorted(gone))}"
        if more := new["labels"].keys() - old["labels"].keys():
            yield f"metric {name} has new labels, which change what it counts: {', '.join(sorted(more))}"
    for route, old in was["routes"].items():
        new = now["routes"][route]
        if (new["status"], new["type"]) != (old["status"], old["type"]):
            yield f"{route} answers {new['status']} {new['type']}, answered {old['status']} {old['type']}"
        yield from (f"{route}: {line}" for line in compare_json(old["json"], new["json"]))
    for api, (least, most) in was["apis"].items():
        has = now["apis"].get(api)
        if has is None or has[0] > least or has[1] < most:
            yield f"Kafka's API {api} is served in versions {has}, was in {[least, most]}"
    for line, old in was["runs"].items():
        new = now["runs"].get(line)
        if new is None:
            yield f"`{line}` was not tried"
            continue
        if new["exit"] != old["exit"]:
            yield f"`{line}` ends with {new['exit']}, ended with {old['exit']}"
        yield from (f"`{line}`: {text}" for text in compare_json(old["json"], new["json"]))


def compare_json(was, now):
    for path, old in was.items():
        new, old = set(now.get(path, [])), set(old)
        name = path.lstrip(".") or "the whole"
        if not new:
            yield f"JSON key {name} is gone"
        elif gone := {word for word in old - new if word.startswith("=")}:
            yield f"JSON key {name} no longer says {', '.join(sorted(gone))}"
        elif old != {"null"} and (more := {kind for kind in new - old if not kind.startswith("=")}):
            yield f"JSON key {name} is {' or '.join(sorted(more))}, was {' or '.join(sorted(old))}"


def silent(now):
    """A command that has done something says so with -o json."""
    for line, ran in now["runs"].items():
        if line.startswith("logctl ") and ran["exit"] == 0 and not ran["json"]:
            yield f"`{line}` prints no JSON"


def main():
    if len(sys.argv) not in (3, 5) or sys.argv[3:4] not in ([], ["--write"]):
        sys.exit(__doc__)
    now = surface(*(str(Path(program).resolve()) for program in sys.argv[1:3]))
    if sys.argv[3:]:
        path = kit.HERE / f"surface-{sys.argv[4]}.json"
        path.write_text(json.dumps(now, indent=1, sort_keys=True) + "\n")
        return print(f"{path.name} is written")
    failures, files = 0, sorted(kit.HERE.glob("surface-*.json"))
    for path in files:
        was = json.loads(path.read_text())
        allowed = kit.Exceptions(path.name)
        wrong = allowed.without(compare(was, now)) + allowed.unmet() + list(silent(now))
        failures += len(wrong)
        for line in wrong:
            print(f"FAIL {line}")
        options = sum(len(command["options"]) for command in was["commands"].values())
        sizes = ", ".join(f"{len(was[part])} {part}" for part in ("commands", "settings", "metrics", "routes", "apis", "runs"))
        print(f"{'FAIL' if wrong else 'ok  '} {path.name}: {sizes}, {options} flags: {len(wrong)} gone or changed, {len(allowed.met)} allowed")
    sys.exit(1 if failures or not files else 0)


if __name__ == "__main__":
    main()
