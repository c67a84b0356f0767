"""Drives every page and action of the console on three brokers, and compares what it shows with logctl."""

import contextlib
import dataclasses
import datetime
import json
import pathlib
import subprocess
import time
import urllib.parse

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext
from console.deployment import PASSWORD, TOOLS, Deployment, parser, run_tests, selected
from console.sample import BINARY, FIRST_ORDER_MS, HOSTILE, HOSTILE_SHOWN, MARKUP, ORDERS, SUBJECT, shop
from console.tabs import Chromium, chromium, number
from harness.broker import Logd
from harness.driver import parse
from harness.ports import HOST, free_port
from harness.report import DEADLINE, Report, until
from harness.wire import Connection
from schemas.registry import Registry

ID = urllib.parse.urlencode({"id": HOSTILE})
PAGES = {
    "overview": "/", "brokers": "/brokers", "broker": "/brokers/1", "topics": "/topics", "topic": "/topics/orders",
    "configuration": "/topics/orders/configuration", "edit": "/topics/orders/configuration?edit=retention.ms", "create": "/create-topic",
    "delete": "/topics/orders/delete", "records": "/topics/orders/records", "odd-records": "/topics/oddities/records",
    "record": "/topics/orders/records/0/0", "produce": "/topics/orders/produce", "groups": "/groups", "group": "/groups?id=billing",
    "members": "/groups?id=shipping&view=members", "reset": f"/groups/reset?{ID}&to=-5", "transactions": "/transactions",
    "transaction": f"/transactions?{ID}", "users": "/security", "acls": "/security/acls", "quotas": "/security/quotas", "keys": "/security/keys",
    "denials": "/security/denials", "tree": "/tree?path=/shop", "node": "/tree?path=/shop/config", "locks": "/locks", "lock": "/locks?name=nightly-report",
    "buckets": "/buckets", "bucket": "/buckets/invoices", "consumers": "/topics/orders/consumers", "add-partitions": "/topics/orders/add-partitions",
    "delete-group": f"/groups/delete?{ID}", "avro-record": "/topics/oddities/records/0/5",
    "certificates": "/security/certificates", "create-user": "/security/users/create", "new-acl": "/security/acls/new",
    "delete-user": f"/security/users/delete?{urllib.parse.urlencode({'name': MARKUP})}",
    "add-acl": "/security/acls/add?principal=User:ann&permission=allow&operation=read&kind=group&name=a*&host=*",
    "schemas": "/schemas", "subject": "/schemas?subject=parcels-value", "register": "/schemas/register?subject=parcels-value",
}


@dataclasses.dataclass
class Setup:
    cluster: Deployment
    browser: Chromium
    registry: Registry
    screenshots: pathlib.Path | None

    def tab(self, user="operator", broker=0):
        """The operator of a secured cluster may do as much as anybody on an open one."""
        return self.browser.tab(self.cluster.console(broker), user if self.cluster.tls else None, reloads=True)


def positions(rows):
    return [(int(row["Partition"]), int(row["Offset"])) for row in rows]


def all_pages_of_records(tab, link):
    rows = tab.table("Records")
    while tab.has("link", link):
        tab.click(link)
        rows += tab.table("Records")
    return rows


def committed(cluster, group):
    return [partition["committed_offset"] for partition in cluster.json("group", "describe", group)[0]["partitions"]]


def every_page_is_accessible_and_has_a_command(setup):
    problems = []
    with setup.tab() as tab:
        for name, path in PAGES.items():
            try:
                tab.open(path)
                assert tab.command().startswith("logctl "), path
                assert not tab.page.locator("main img").count(), f"{path} has injected markup"
                if setup.cluster.tls:
                    tab.audit(setup.screenshots and setup.screenshots / name)
            except AssertionError as problem:
                problems.append(str(problem))
    assert not problems, problems


def anonymous_visitors_get_only_the_login_page(setup):
    with setup.tab(None) as tab:
        for path in [*PAGES.values(), "/topics/orders/records/0/0/value", "/topics/orders/records/tail", "/history", "/status"]:
            response = tab.page.request.get(tab.root + path)
            assert "/login" in response.url and "customer-" not in response.text(), path
        tab.open("/groups?id=billing").audit(setup.screenshots and setup.screenshots / "login")
        tab.submit("Sign in", 403, user="operator", password="wrong")
        tab.submit("Sign in", user="operator", password="correct horse battery")
        assert tab.text("h1") == "billing"
        # From a page that does not poll: a poll during the redirects would get status 401.
        tab.open("/create-topic").click("Sign out", "button")
        assert tab.open("/topics").text("h1") == "Sign in"


def a_reader_sees_only_what_its_acls_allow(setup):
    with setup.tab("reader") as tab:
        for path in ("/", "/brokers", "/security", "/security/acls", "/security/quotas", "/security/keys", "/security/certificates",
                     "/groups?id=shipping", f"/transactions?{ID}", "/transactions", "/tree?path=/shop", "/locks", "/buckets", "/buckets/invoices"):
            assert "permission" in tab.open(path).text("#notices"), f"{path}: {tab.text()}"
        assert [row["Topic"] for row in tab.open("/topics").table("Topics")] == ["orders", "payments"]
        assert len(tab.open("/topics/orders/records").table("Records")) == 50 and not tab.has("link", "Produce record")
        assert "permission to read" in tab.open("/topics/payments/records").text("#notices") and not tab.table("Records")
        tab.audit()
        for path in ("/topics/oddities/records", "/topics/oddities/consumers", "/topics/payments/records/0/0", "/topics/payments/records/0/0/value"):
            assert "permission" in tab.open(path, 403).text()
        [group] = tab.open("/groups").table("Consumer groups")
        assert (group["Group"], group["Lag"]) == ("archive", "115") and group["Behind by"].startswith(("59 min", "1 h")), group
        assert [row["Group"] for row in tab.open("/topics/orders/consumers").table("Consumer groups")] == ["archive"]


def a_reader_changes_nothing(setup):
    with setup.tab("reader") as tab:
        tab.open("/topics/orders/produce").submit("Produce", 403, value="x")
        tab.open("/groups/reset?id=archive&to=end").submit("Reset 3 partitions", 403)
        tab.open("/create-topic").submit("Create topic", 403, name="mine")
        tab.open("/topics/orders/delete").submit("Delete topic", 403, confirmation="orders")
        assert not tab.open("/topics/orders").has("link", "Add partitions") and not tab.open("/groups?id=archive").has("link", "Delete group")
        tab.open("/topics/orders/add-partitions").submit("Add partitions", 403)
        tab.open("/groups/delete?id=archive").submit("Delete group", 403)
        tab.open("/security/users/create").submit("Create user", 403, name="mine", password="x", repeated="x")
        tab.open("/security/acls/add?principal=User:reader&permission=allow&operation=all&kind=cluster&host=*").submit("Add ACL", 403)
    with setup.tab() as tab:
        denials = [(row["Principal"], row["Operation"], row["Name"]) for row in tab.open("/security/denials").table("Denials")]
        assert ("User:reader", "delete", "orders") in denials, denials
    assert len(setup.cluster.records("orders")) == ORDERS and committed(setup.cluster, "archive") == [5, 5, 5]


def a_new_user_sees_only_the_topic_that_was_granted(setup):
    cluster = setup.cluster
    with setup.tab() as tab:
        tab.open("/security").click("Create user")
        tab.submit("Create user", 400, name="carol", password=PASSWORD, repeated="another")
        assert PASSWORD not in tab.page.content()
        tab.submit("Create user", password=PASSWORD, repeated=PASSWORD)
        tab.open("/security/users/create").submit("Create user", 400, name="carol", password="x", repeated="x")
        tab.open("/security/acls").click("Add ACL")
        tab.submit("Review", 400, principal="carol", name="payments")
        tab.submit("Review", principal="User:carol")
        assert not cluster.json("acl", "list", "--principal", "User:carol")
        tab.submit("Add ACL")
        with setup.tab("carol") as own:
            assert [row["Topic"] for row in own.open("/topics").table("Topics")] == ["payments"]
            assert own.open("/topics/payments/records").table("Records")
            assert "permission" in own.open("/topics/orders/records", 403).text()
            assert not own.open("/groups").table("Consumer groups")
            for path in ("/", "/brokers", "/security", "/security/acls", "/security/certificates", "/tree?path=/shop", "/buckets"):
                assert "permission" in own.open(path).text("#notices") and "orders" not in own.text(), path
        tab.open("/security/acls?q=carol").click("Delete")
        tab.submit("Delete ACL")
        tab.open("/security").click("Change password of carol")
        tab.submit("Change password", confirmation="carol", password="another", repeated="another")
        tab.click("Delete carol")
        tab.submit("Delete user", 400, confirmation="karol")
        tab.submit("Delete user", confirmation="carol")
    until(DEADLINE, "carol is gone", lambda: "carol" not in cluster.logctl("user", "list") + cluster.logctl("acl", "list"))
    audited = [line for line in cluster.brokers[0].log_text().splitlines() if "logd:console" in line and " changed " in line and "carol" in line]
    assert all("User:operator" in line for line in audited) and len(audited) >= 5, audited


def an_administrator_cannot_lock_itself_out(setup):
    setup.cluster.add_user("keeper", "--operation", "alter", "--on-cluster")
    with setup.tab("keeper") as tab:
        tab.open("/security/users/delete?name=keeper").submit("Delete user", 409, confirmation="keeper")
        for action, principal, permission in (("delete", "User:keeper", "allow"), ("add", "User:*", "deny")):
            acl = {"principal": principal, "permission": permission, "operation": "alter", "kind": "cluster", "host": "*"}
            tab.open(f"/security/acls/{action}?{urllib.parse.urlencode(acl)}", 409)
            assert not tab.page.locator("main form button").count()
            token = tab.page.locator("main [name=csrf]").get_attribute("value")
            assert tab.page.request.post(f"{tab.root}/security/acls/{action}", form=acl | {"csrf": token}).status == 409
        certificates = tab.open("/security/certificates").table("Certificates")
        assert [row["Role"] for row in certificates] == ["broker"] * 3 + ["trusted CA"] * 3 and number(certificates[0]["Days left"]) == 364, certificates
    with setup.tab() as tab:
        tab.open("/security/acls?q=keeper").click("Delete")
        setup.cluster.shell(tab.command() + " --yes")
        tab.open("/security/users/delete?name=keeper").submit("Delete user", confirmation="keeper")
    until(DEADLINE, "the ACL is gone", lambda: not setup.cluster.json("acl", "list", "--principal", "User:keeper"))


def a_form_needs_its_token(setup):
    with setup.tab() as tab:
        tab.open("/topics/orders/produce").page.evaluate("document.querySelector('main [name=csrf]').value = 'guessed'")
        tab.submit("Produce", 403, value="x")
    assert len(setup.cluster.records("orders")) == ORDERS


def brokers_and_topics_agree_with_logctl(setup):
    cluster = setup.cluster
    with setup.tab() as tab:
        tab.open("/").shows("every replica is in sync")
        info = cluster.json("cluster", "info")
        assert [tab.stat(name) for name in ("Brokers up", "Topics", "Partitions")] == ["3 of 3", str(info["topics"]), str(info["partitions"])]
        assert [number(row["Replicas"]) for row in tab.open("/brokers").table("Brokers")] == [node["replicas"] for node in cluster.json("node", "list")]
        topics = {row["Topic"]: number(row["Partitions"]) for row in tab.open("/topics").table("Topics")}
        assert topics == {topic["topic"]: topic["partitions"] for topic in cluster.json("topic", "list")}
        ends = [number(row["End offset"]) for row in tab.open("/topics/orders").table("Partitions")]
        assert ends == [partition["end_offset"] for partition in cluster.json("topic", "offsets", "orders")]


def topics_are_created_configured_and_deleted(setup):
    def retention():
        return next(config["value"] for config in setup.cluster.json("topic", "describe", "made")[0]["settings"] if config["name"] == "retention.ms")
    with setup.tab() as tab:
        tab.open("/create-topic").submit("Create topic", 400, name=MARKUP)
        tab.submit("Create topic", name="made", partitions="2", configs="retention.ms=1h")
        until(DEADLINE, "the topic has its config", lambda: retention() == "3600000")
        tab.open("/topics/made/configuration?edit=retention.ms").submit("Save", value="2h")
        until(DEADLINE, "the config changes", lambda: retention() == "7200000")
        tab.open("/topics/made").click("Add partitions")
        setup.cluster.shell(tab.command() + " --dry-run")
        for invalid in (MARKUP, "2", "-1"):
            tab.submit("Add partitions", 400, total=invalid)
        tab.submit("Add partitions", total="3")
        tab.until("the partition is added", lambda: tab.stat("Partitions") == "3")
        tab.open("/topics/made/delete").submit("Delete topic", confirmation="made")
        until(DEADLINE, "the topic is gone", lambda: "made" not in [topic["topic"] for topic in setup.cluster.json("topic", "list")])
        tab.open("/topics/made/records", 404)


def configs_are_explained(setup):
    with setup.tab() as tab:
        configs = dict(row["Config"].split(" ", 1) for row in tab.open("/topics/orders/configuration").table("Configuration"))
        assert next(iter(configs)) == "retention.ms" and "segments are deleted" in configs["retention.ms"]
        ineffective = [name for name, text in configs.items() if text.startswith("no effect")]
        assert {"flush.ms", "preallocate"} <= set(ineffective) and list(configs)[-len(ineffective):] == ineffective
        tab.click("Edit flush.ms")
        assert "No effect" in tab.text("#edit")


def charts_are_in_utc(setup):
    with setup.tab() as tab:
        tab.page.route("**/history?*", lambda route: route.fulfill(json=[{"time": 3600, "totals": {"bytes_in_per_second": 7}}]))
        tab.open("/").shows("7 B/s", "#charts")
        tab.until("the cursor shows the time", lambda: tab.page.locator(".u-over").first.hover() or "01:00:00 UTC" in tab.text("#charts"))


def records_are_paged_in_both_directions(setup):
    records = sorted(setup.cluster.records("orders"), key=lambda record: record["timestamp_ms"])
    oldest_first = [(record["partition"], record["offset"]) for record in records]
    with setup.tab() as tab:
        rows = all_pages_of_records(tab.open("/topics/orders/records"), "Older")
        assert positions(rows) == oldest_first[::-1]
        assert [(row["Key"], row["Value"].removesuffix("source=mobile")) for row in rows[::-1]] == [(record["key"], record["value"]) for record in records]
        tab.submit("Show", order="oldest")
        assert positions(all_pages_of_records(tab, "Newer")) == oldest_first


def records_are_selected_by_position_and_content(setup):
    records = sorted(setup.cluster.records("orders"), key=lambda record: record["timestamp_ms"])
    time_of_100th = datetime.datetime.fromtimestamp(FIRST_ORDER_MS // 1000 + 100, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
    with setup.tab() as tab:
        for fields, expected in [
            ({"partition": "1", "from_": "40"}, [record for record in records if record["partition"] == 1 and record["offset"] >= 40]),
            ({"from_": time_of_100th}, records[100:]),
            ({"partition": "2", "from_": "3", "order": "newest"}, [record for record in records[::-1] if record["partition"] == 2 and record["offset"] <= 3]),
            ({"q": "KÖLN"}, [record for record in records[::-1] if "Köln" in record["value"]]),
            ({"q": "mobile"}, [record for record in records[::-1] if record["headers"]]),
        ]:
            tab.open("/topics/orders/records").submit("Show", **fields)
            assert expected and positions(tab.table("Records")) == [(record["partition"], record["offset"]) for record in expected], fields
            printed = setup.cluster.shell(tab.command())
            assert len(printed.splitlines()) == len(expected) and all(record["value"] in printed for record in expected), tab.command()
        tab.submit("Show", 400, from_="soon")
        assert "“soon” is not a position" in tab.text()
        for isolation, expected in [("", ["open", "aborted", "committed"]), ("committed", ["committed"])]:
            assert [row["Value"] for row in tab.open(f"/topics/payments/records?isolation={isolation}").table("Records")] == expected
        assert "transaction marker" in tab.open("/topics/payments/records/0/1", 404).text()


def odd_records_stay_text(setup):
    in_value = HOSTILE_SHOWN.replace(r"\n", "\n")
    with setup.tab() as tab:
        hostile, binary, tombstone, empty, markup, avro = tab.open("/topics/oddities/records?order=oldest").table("Records")
        assert hostile["Key"] == in_value and hostile["Value"].startswith(in_value) and hostile["Value"].endswith("null=null")
        assert (binary["Key"], binary["Value"]) == ("00 00 00 07", BINARY.hex(" ") + f"Shown as bytes: the registry has no schema {0x01020304}.")
        assert (tombstone["Value"], empty["Key"], empty["Value"]) == ("tombstone", "null", "empty")
        assert json.loads(markup["Value"]) == {MARKUP: ["</span></td>", 12345678901234567890123]}
        assert avro["Value"].startswith("schema id 42 00 ") and "the registry has no schema 42" in tab.open("/topics/oddities/records/0/5").text("#value")
        assert tab.open("/topics/oddities/records/0/0").table("Headers") == [{"Name": MARKUP, "Value": in_value}, {"Name": "null", "Value": "null"}]
        tab.click("Hex")
        assert tab.text("#value pre").startswith("00000000  3c 69 6d 67")
        with tab.open("/topics/oddities/records/0/1").page.expect_download() as download:
            tab.page.get_by_role("link", name="Download value").click()
        assert pathlib.Path(download.value.path()).read_bytes() == BINARY


def a_produced_record_arrives_in_the_live_tail(setup):
    with setup.tab() as tab, setup.tab() as tail:
        tail.tolerate_status(503)  # of a poll that times out; the next one continues
        tail.open("/topics/scratch/records").shows("No records yet")
        tab.open("/topics/scratch/produce").submit("Produce", 400, key=MARKUP, value="one\ntwo", headers="nameless")
        tab.submit("Produce", headers="a=b=c")
        assert "was produced" in tab.text("#notices") and tab.stat("Offset") == "0"
        tab.open("/topics/scratch/produce").page.check("[name=tombstone]")
        tab.submit("Produce", key="gone")
        stored = [(record["key"], record["value"], record["headers"]) for record in setup.cluster.records("scratch")]
        assert stored == [(MARKUP, "one\ntwo", [{"name": "a", "value": "b=c"}]), ("gone", None, [])]
        tail.until("both records arrive", lambda: [row["Key"] for row in tail.table("Records")] == ["gone", MARKUP])

        tail.page.click("#tail")
        setup.cluster.logctl("produce", "scratch", given="".join(f"burst {n}\n" for n in range(300)))
        tail.page.click("#tail")
        tail.shows("Skipped 250 offsets")
        assert [row.get("Offset") for row in tail.table("Records")] == [*map(str, range(301, 251, -1)), None, "1", "0"]


def a_deleted_users_live_tail_ends(setup):
    setup.cluster.logctl("topic", "create", "secrets")
    setup.cluster.add_user("leaver", "--consume", "secrets")
    with setup.tab("leaver") as tab:
        tab.open("/topics/secrets/records").tolerate_status(401)
        setup.cluster.logctl("produce", "secrets", given="before\n")
        tab.shows("before")
        setup.cluster.logctl("user", "delete", "leaver")
        tab.shows("Sign in", "h1")
        assert "/login" in tab.page.request.get(f"{tab.root}/topics/secrets/records/0/0/value").url


def an_avro_record_is_found_and_shown(setup: Setup) -> None:
    """Only the second broker has an outside registry, which it prefers to the cluster's."""
    price = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    fields = [{"name": "id", "type": "long"}, {"name": "price", "type": price}, {"name": "note", "type": "string"}]
    schema_id = setup.registry.register("sales-value", {"schema": json.dumps({"type": "record", "name": "Sale", "fields": fields})})
    sales = [{"id": 2**53 + n, "price": f"1{n}.50", "note": MARKUP} for n in range(3)]
    setup.cluster.logctl("topic", "create", "sales", "--partitions", 1)
    try:
        setup.cluster.logctl("produce", "sales", "--schema-registry", setup.registry.url, given="\n".join(map(json.dumps, sales)))
        setup.cluster.logctl("produce", "sales", given="\0\0\0\0\x63unknown")
        with setup.tab(broker=1) as tab:
            # The stored bytes have neither the field's name nor these digits.
            tab.open("/topics/sales/records").submit("Show", q='"price": "11.50"')
            [row] = tab.table("Records")
            assert json.loads(row["Value"].removeprefix(f"Avro, schema id {schema_id}")) == sales[1], row
            tab.click("1")
            assert json.loads(tab.text("#value pre")) == sales[1] and not tab.page.locator("main img").count()
            assert json.loads(setup.cluster.shell(tab.command())) == sales[1]
            tab.click("Hex")
            assert tab.text("#value pre").startswith(f"00000000  00 00 00 00 {schema_id:02x}")
            assert "the registry has no schema 99" in tab.open("/topics/sales/records").table("Records")[0]["Value"]
            tab.audit(setup.screenshots and setup.screenshots / "decoded-records")
    finally:
        setup.cluster.logctl("topic", "delete", "sales", "--yes")


def schemas_agree_with_logctl(setup: Setup) -> None:
    cluster = setup.cluster
    with setup.tab() as tab:
        subjects = [(row["Subject"], row["Format"], row["Latest version"]) for row in tab.open("/schemas").table("Subjects")]
        assert subjects == [(SUBJECT, "Avro", "1"), ("parcels-value", "Avro", "2")] and tab.stat("Versions") == "3"
        tab.click("parcels-value")
        ids = [version["id"] for version in cluster.json("schema", "versions", "parcels-value")]
        assert [int(row["Schema ID"]) for row in tab.table("Versions")] == ids[::-1]
        assert '"int"' in tab.text("#changes del") and '"long"' in tab.text("#changes ins")
        tab.click("Version 1")
        tab.click("Compare 2 with 1")
        assert '"long"' in tab.text("#changes del")
        tab.click(SUBJECT)
        assert tab.text("h1") == SUBJECT and json.loads(tab.text("#schema pre")) == json.loads(cluster.shell(tab.command()))


def each_viewer_needs_its_own_access_to_a_schema(setup: Setup) -> None:
    cluster, records, parcel = setup.cluster, "/topics/parcels/records", {"id": 7, "carrier": "COURIER", "note": ""}
    cluster.logctl("topic", "create", "parcels", "--partitions", 1)
    try:
        cluster.logctl("produce", "parcels", "--schema-registry", "cluster", given=json.dumps(parcel))
        cluster.add_user("dora", "--consume", "parcels", "--produce", "parcels")
        with setup.tab() as tab:
            assert json.loads(tab.open(f"{records}/0/0").text("#value pre")) == json.loads(cluster.shell(tab.command())) == parcel
        with setup.tab("dora") as tab:
            assert "subject:parcels-value" in tab.open(records).text() and "COURIER" not in tab.text()
            tab.open("/topics/parcels/produce").submit("Produce", 403, value=json.dumps(parcel))
            assert "needs Read on subject:parcels-value" in (alert := tab.text(".notice.bad")), alert
            assert not tab.open("/schemas").table("Subjects")
            assert "permission" in tab.open("/schemas?subject=parcels-value").text("#notices")
            with setup.tab() as operator:
                operator.open("/schemas?subject=parcels-value").click("Grant access")
                operator.submit("Review", principal="User:dora", name="*")
                assert "--subject '*'" in operator.command()
                operator.click("Add ACL", "button")
            tab.until("the record is decoded", lambda: "COURIER" in tab.open(records).text())
            assert not tab.open("/schemas?subject=parcels-value").text("#notices") and tab.table("Versions")
            cluster.logctl("acl", "delete", "--principal", "User:dora", "--subject", "*", "--yes")
            tab.until("the record is no longer decoded", lambda: "Shown as bytes" in tab.open(records).text())
    finally:
        cluster.logctl("topic", "delete", "parcels", "--yes")


def groups_agree_with_logctl(setup):
    names = ["archive", "billing", HOSTILE, "shipping", "audit"]
    shown = [HOSTILE_SHOWN if name == HOSTILE else name for name in names]
    lags = setup.cluster.json("group", "lag", *names)
    with setup.tab() as tab:
        rows = tab.open("/groups").table("Consumer groups")
        assert [row["Group"] for row in rows] == shown
        assert [(row["State"], number(row["Members"]), number(row["Lag"])) for row in rows] == [(lag["state"], lag["members"], lag["lag"]) for lag in lags]
        assert [row["Protocol"] for row in rows] == ["classic", "classic", "classic", "consumer", "classic"] and rows[-1]["Behind by"] == "0 s"
        tab.click("Group")
        assert [row["Group"] for row in tab.table("Consumer groups")] == sorted(shown)
        tab.page.fill("#search", "ship")
        tab.until("the search applies", lambda: len(tab.table("Consumer groups")) == 1)
        assert "q=ship" in tab.page.url
        tab.open("/").until("the overview has the lag", lambda: [row["Group"] for row in tab.table("Groups that lag most")] == shown[:4])

        for name in (HOSTILE_SHOWN, "billing", "shipping"):
            tab.open("/groups").click(name)
            [group] = json.loads(setup.cluster.shell(tab.command() + " -o json"))
            columns = [[number(row[column]) for column in ("Committed", "End", "Lag")] for row in tab.table("Partitions")]
            assert columns == [[partition[field] for field in ("committed_offset", "end_offset", "lag")] for partition in group["partitions"]]
            since = FIRST_ORDER_MS // 1000 + 3 * group["partitions"][0]["committed_offset"]
            assert datetime.datetime.fromtimestamp(since, datetime.UTC).strftime("since %Y-%m-%d %H:%M:%S") in tab.text('[data-stat="Behind by"]')
            assert 0 < group["lag_seconds"] <= time.time() - since
            tab.click("Members")
            members = [(row["Client id"], row["Assignment"]) for row in tab.table("Members")]
            assert members == [(member["client_id"], "orders 0, 1, 2") for member in group["members"]]
        tab.open("/groups?id=nobody", 404)


def a_reset_applies_what_was_previewed(setup):
    cluster, group = setup.cluster, HOSTILE + "2"
    cluster.logctl("topic", "create", "growing", "--partitions", 1)
    cluster.logctl("produce", "growing", given="x\n" * 10)
    cluster.logctl("group", "seek", group, "--topic", "growing", "--to", 2, "--execute")
    with setup.tab() as tab:
        tab.open("/groups").click(HOSTILE_SHOWN + "2")
        tab.click("Reset offsets")
        tab.submit("Preview", 400, to="soon")
        tab.submit("Preview", to="end")
        [row], [planned] = tab.table("Preview"), json.loads(cluster.shell(tab.command().replace("--execute", "-o json")))["partitions"]
        assert (number(row["New"]), number(row["Skipped"])) == (planned["new_offset"], planned["skipped"]) == (10, 8)
        cluster.logctl("group", "seek", group, "--to", 3, "--execute")
        tab.submit("Reset 1 partition", 409)
        assert committed(cluster, group) == [3] and tab.table("Preview")[0]["Skipped"] == "7"
        cluster.logctl("produce", "growing", given="x\n" * 5)
        tab.submit("Reset 1 partition")
        assert committed(cluster, group) == [10] and tab.stat("Lag") == "5"
        assert "Stop its consumers" in tab.open("/groups/reset?id=billing&to=start").text("#notices")
        assert tab.page.get_by_role("button", name="Reset 3 partitions").is_disabled()
    cluster.logctl("group", "delete", group, "--yes")


def a_topic_lists_its_consumers_until_they_are_deleted(setup):
    cluster, group = setup.cluster, HOSTILE + "3"
    for topic in ("orders", "oddities"):
        cluster.logctl("group", "seek", group, "--topic", topic, "--to", 2, "--execute")
    with setup.tab() as tab:
        tab.page.set_viewport_size({"width": 390, "height": 800})
        lag = tab.open("/groups").page.get_by_role("columnheader", name="Lag")
        assert lag.evaluate("cell => cell.getBoundingClientRect().right") <= 390
        tab.open("/topics/oddities").click("Consumers")
        assert [(row["Group"], row["Lag"]) for row in tab.table("Consumer groups")] == [(HOSTILE_SHOWN + "3", "4")]
        tab.click(HOSTILE_SHOWN + "3")
        tab.click("Delete group")
        tab.submit("Delete group")
        assert "was deleted" in tab.text("#notices") and "No consumer groups" in tab.open("/topics/oddities/consumers").text()
        tab.open("/groups/delete?id=billing").submit("Delete group", 409)
        assert "Stop its consumers" in tab.text() and committed(cluster, "billing") == [10, 10, 10]
        tab.open("/topics/nothing/consumers", 404)


def transactions_agree_with_logctl(setup):
    with setup.tab() as tab:
        [row] = tab.open("/transactions").table("Transactions")
        tab.click(HOSTILE_SHOWN)
        described = json.loads(setup.cluster.shell(tab.command() + " -o json"))
        [described] = described if isinstance(described, list) else [described]
        assert (row["State"], int(row["Producer id"])) == ("Ongoing", described["producer_id"])
        assert tab.table("Partitions") == [{"Topic": "payments", "Partition": "0"}]


def users_acls_and_quotas_agree_with_logctl(setup):
    cluster = setup.cluster
    cluster.logctl("quota", "set", "--of-client", MARKUP, "--produce", "2MiB")
    with setup.tab() as tab:
        assert len(tab.open("/security").table("Users")) == len(cluster.json("user", "list"))
        acls = [tuple(cell for column, cell in row.items() if column != "Actions") for row in tab.open("/security/acls").table("ACLs")]
        assert acls and sorted(acls) == sorted(tuple(acl.values()) for acl in cluster.json("acl", "list"))
        quota = {"User": "–", "Client id": MARKUP, "Produce": "2.00 MiB/s", "Consume": "not set"}
        tab.until("the quota is listed", lambda: [row.items() >= quota.items() for row in tab.open("/security/quotas").table("Quotas")] == [True])
        assert [row["Access key id"] for row in tab.open("/security/keys").table("Access keys")] == [cluster.logctl_environment["AWS_ACCESS_KEY_ID"]]


def the_tree_locks_and_buckets_agree_with_logctl(setup):
    cluster = setup.cluster
    with setup.tab() as tab:
        tab.open("/tree").click("shop")
        children = [(f"/shop/{row['Name']}", row["Size"]) for row in tab.table("Children")]
        assert children == [(node["path"], f"{node['stat']['size']} B") for node in cluster.json("tree", "ls", "/shop")]
        tab.click(MARKUP)
        assert cluster.shell(tab.command()) == HOSTILE and tab.text("#data pre") == HOSTILE_SHOWN.replace(r"\n", "\n")
        tab.open("/tree?path=/nothing", 404).open("/tree?path=relative", 400)

        [row], [lock] = tab.open("/locks").table("Locks"), cluster.json("lock", "list")
        assert (row["Owner"], int(row["Fencing token"]), row["Waiting"]) == (lock["holder"]["owner"], lock["holder"]["token"], "1")
        tab.click("nightly-report")
        assert [row["State"] for row in tab.table("Contenders")] == ["holding", "waiting"]

        [row], [bucket] = tab.open("/buckets").table("Buckets"), cluster.json("bucket", "list")
        assert (row["Bucket"], number(row["Objects"])) == (bucket["name"], bucket["objects"])
        tab.click("invoices")
        assert [row["Key"] for row in tab.table("Objects")] == ["2026/", HOSTILE_SHOWN.replace("../", ""), "index.txt"]
        tab.click("2026/")
        assert [(row["Key"], row["Size"]) for row in tab.table("Objects")] == [("march.pdf", "700 B")]
        tab.open("/buckets/nothing", 404)


@contextlib.contextmanager
def nginx(home, upstream):
    """Serves only /logd/, and removes that prefix."""
    port = free_port()
    temporary = "".join(f"{kind}_temp_path {home}/nginx-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (home / "nginx.conf").write_text(f"""daemon off; master_process off; pid {home}/nginx.pid; events {{}}
        http {{ access_log off; {temporary}
          server {{ listen {HOST}:{port}; location / {{ return 410; }}
            location /logd/ {{ proxy_pass http://{upstream}/; proxy_set_header Host $http_host; }} }} }}""")
    process = subprocess.Popen([TOOLS / "nginx/usr/sbin/nginx", "-e", "stderr", "-c", home / "nginx.conf"])
    try:
        until(DEADLINE, "nginx listens", (home / "nginx.pid").exists)
        yield f"http://{HOST}:{port}/logd/console"
    finally:
        process.kill()
        process.wait()


def the_console_works_behind_a_proxy_with_a_path_prefix(setup):
    cluster = setup.cluster
    cluster.logctl("topic", "create", "proxied")
    with nginx(cluster.home, cluster.brokers[2].address("admin")) as root, setup.browser.tab(root, "operator") as tab:
        for path in PAGES.values():
            urls = tab.open(path).page.evaluate("[...document.querySelectorAll('a[href], form')].map(node => node.href ?? node.action)")
            assert [url for url in urls if not url.startswith(root)] == [], path
        tab.open("/topics/proxied/produce").submit("Produce", value="from the form")
        tab.click("proxied")
        cluster.logctl("produce", "proxied", given="from logctl\n")
        tab.shows("from logctl")
        tab.open("/create-topic").click("Sign out", "button")
        assert tab.page.url.startswith(f"{root}/login")


def queues_tiers_and_mirrors_fit_and_are_accessible(options, browser):
    source, bucket = Logd(options.logd, options.scratch), options.scratch / "bucket"
    bucket.mkdir()
    settings = {"LOGD_REMOTE__URL": bucket.as_uri(), "LOGD_MIRROR__CONFIG_DIR": str(source.home)}
    with contextlib.ExitStack() as stack:
        stack.callback(source.start().kill)
        (source.home / "old.properties").write_text(f"bootstrap.servers={source.bootstrap}\n")
        with Connection(source.port) as connection:
            assert connection.create_topic("mirrored") == 0
        cluster = stack.enter_context(Deployment(options, settings=settings))
        cluster.shell("""set -e
            logctl mirror create old
            logctl topic create jobs -p 1 -c remote.storage.enable=true
            logctl topic create dlq.jobs -c errors.deadletterqueue.group.enable=true
            logctl group config workers -c share.auto.offset.reset=earliest -c errors.deadletterqueue.topic.name=dlq.jobs
            seq 10000 | logctl produce jobs
            logctl consume jobs --share-group workers -n 10
            logctl group seek late --topic jobs --to 10 --execute
            logctl topic trim jobs --before 90 -p 0 --yes
            logctl consume jobs --share-group workers -n 1""")
        pages = {"tiers": ("/topics/jobs", "Remote size"), "both-sizes": ("/topics", "read-only mirror"), "mirrors": ("/mirrors", "mirrored"),
                 "queue": ("/groups?id=workers", "dlq.jobs"), "deleted": ("/groups?id=late", "80 deleted")}
        with browser.tab(cluster.console(), reloads=True) as tab:
            for name, (path, text) in pages.items():
                tab.open(path).shows(text)
                tab.audit(options.screenshots and options.screenshots / name)
        for index in range(3):
            with browser.tab(cluster.console(index), reloads=True) as tab:
                assert tab.open("/groups?id=workers").text("[data-stat=Discarded] .value") == "80"


def a_registered_schema_encodes_a_record_that_confluents_deserializer_reads(setup: Setup) -> None:
    cluster, subject = setup.cluster, "refunds-value"

    def refund(amount: str, *more: object) -> str:
        return json.dumps({"type": "record", "name": "Refund", "fields": [{"name": "amount", "type": amount}, *more]}, indent=1)

    cluster.logctl("topic", "create", "refunds", "--partitions", 1)
    try:
        with setup.tab() as tab:
            tab.open("/schemas").click("Register a schema")
            tab.submit("Check compatibility", subject=subject, schema=refund("long"))
            tab.click("Register", "button")
            tab.click("Register a version")
            tab.submit("Check compatibility", schema=refund("string"))
            assert "cannot read" in tab.text("#verdict") and not tab.has("button", "Register")
            tab.submit("Check compatibility", schema=refund("long", {"name": "note", "type": "string", "default": MARKUP}))
            assert "note" in tab.text("#changes") and len(cluster.json("schema", "versions", subject)) == 1
            tab.audit(setup.screenshots and setup.screenshots / "schema-verdict")
            tab.click("Register", "button")
            assert "was registered" in tab.text("#notices") and len(tab.table("Versions")) == 2

            tab.open("/topics/refunds/produce").submit("Produce", 400, value='{"amount": "many"}')
            tab.audit(setup.screenshots and setup.screenshots / "schema-produce")
            tab.submit("Produce", value='{"amount": 7}')
            tab.open("/topics/refunds/produce").page.check("[name=raw_value]")
            tab.submit("Produce", value='{"amount": 8}')
        consumer = Consumer(cluster.client_settings(group_id="refunds"))
        consumer.assign([TopicPartition("refunds", 0, 0)])
        encoded, raw = (record.value() for record in consumer.consume(2, DEADLINE))
        consumer.close()
        deserialize = AvroDeserializer(SchemaRegistryClient(cluster.registry_settings()))
        assert deserialize(encoded, SerializationContext("refunds", MessageField.VALUE)) == {"amount": 7, "note": MARKUP} and raw == b'{"amount": 8}'
    finally:
        cluster.logctl("topic", "delete", "refunds", "--yes")
    cluster.logctl("schema", "delete", subject, "--permanent", "--yes")


EVERYWHERE = [every_page_is_accessible_and_has_a_command, a_form_needs_its_token, brokers_and_topics_agree_with_logctl,
              records_are_paged_in_both_directions, records_are_selected_by_position_and_content, odd_records_stay_text, groups_agree_with_logctl,
              transactions_agree_with_logctl, the_tree_locks_and_buckets_agree_with_logctl, topics_are_created_configured_and_deleted,
              a_produced_record_arrives_in_the_live_tail, a_reset_applies_what_was_previewed, configs_are_explained, charts_are_in_utc,
              a_topic_lists_its_consumers_until_they_are_deleted, an_avro_record_is_found_and_shown, schemas_agree_with_logctl,
              a_registered_schema_encodes_a_record_that_confluents_deserializer_reads]
SECURED = [anonymous_visitors_get_only_the_login_page, a_reader_sees_only_what_its_acls_allow, a_reader_changes_nothing,
           a_new_user_sees_only_the_topic_that_was_granted, an_administrator_cannot_lock_itself_out, each_viewer_needs_its_own_access_to_a_schema,
           users_acls_and_quotas_agree_with_logctl, a_deleted_users_live_tail_ends, the_console_works_behind_a_proxy_with_a_path_prefix]
CORE = [every_page_is_accessible_and_has_a_command, anonymous_visitors_get_only_the_login_page, a_reader_changes_nothing, odd_records_stay_text,
        records_are_paged_in_both_directions, groups_agree_with_logctl, a_produced_record_arrives_in_the_live_tail, a_reset_applies_what_was_previewed,
        a_topic_lists_its_consumers_until_they_are_deleted, an_avro_record_is_found_and_shown, a_new_user_sees_only_the_topic_that_was_granted,
        a_registered_schema_encodes_a_record_that_confluents_deserializer_reads]


def main():
    command_line = parser(__doc__)
    scope = command_line.add_mutually_exclusive_group()
    scope.add_argument("--core", action="store_true", help="run only the tests of `.ci/run all`")
    scope.add_argument("--open", action="store_true", help="use a cluster without authentication instead of a secured one")
    command_line.add_argument("--screenshots", type=pathlib.Path, help="save each page there, in light, in dark and on a phone")
    options, report = parse(command_line), Report()
    cluster = Deployment(options, secured=not options.open, services=True)
    cluster.brokers[2].settings["LOGD_CONSOLE__PATH_PREFIX"] = "/logd"
    registry = Registry()
    cluster.brokers[1].settings["LOGD_CONSOLE__SCHEMA_REGISTRY_URL"] = registry.url
    with registry, cluster, shop(cluster), chromium() as browser:
        if not options.open:
            cluster.add_user("operator")
            cluster.add_user("reader", "--consume", "orders")
            cluster.logctl("acl", "allow", "User:reader", "--operation", "describe", "--topic", "payments", "--on-group", "archive")
            cluster.add_user(MARKUP)
        tests = CORE if options.core else EVERYWHERE if options.open else EVERYWHERE + SECURED
        run_tests(report, selected(options, tests), Setup(cluster, browser, registry, options.screenshots))
        if not (options.core or options.open):
            run_tests(report, selected(options, [queues_tiers_and_mirrors_fit_and_are_accessible]), options, browser)
    report.finish(cluster.brokers[0])


if __name__ == "__main__":
    main()
