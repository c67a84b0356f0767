"""Uses the console's forms as an impatient user on a slow network does: with double clicks, late corrections and pasted values."""

import contextlib
import dataclasses
import json
import pathlib
from collections.abc import Callable, Iterator

from console.deployment import PASSWORD, Deployment, parser, run_tests, selected
from console.tabs import Chromium, Tab, chromium
from harness.driver import parse
from harness.report import DEADLINE, Report, until

LATENCY_MS = 200
# The second click of a slow hand, or the second press of Enter, which the browser does not count as a double click.
CLICK_TWICE = "(button, pause) => { button.click(); setTimeout(() => button.click(), pause); }"


@dataclasses.dataclass
class Setup:
    cluster: Deployment
    browser: Chromium
    screenshots: pathlib.Path | None

    @contextlib.contextmanager
    def tab(self) -> Iterator[Tab]:
        with self.browser.tab(self.cluster.console(), "operator", reloads=True) as tab:
            devtools = tab.page.context.new_cdp_session(tab.page)
            devtools.send("Network.enable")
            devtools.send("Network.emulateNetworkConditions", {"offline": False, "latency": LATENCY_MS, "downloadThroughput": -1, "uploadThroughput": -1})
            yield tab

    def audit(self, tab: Tab, name: str) -> None:
        tab.audit(self.screenshots / name if self.screenshots else None)

    def group(self, name: str) -> None:
        """Creates a group at offset 10 of 300 records, in a topic of the same name."""
        self.cluster.logctl("topic", "create", name, "--partitions", 1)
        self.cluster.logctl("produce", name, given="x\n" * 300)
        self.cluster.logctl("group", "seek", name, "--topic", name, "--to", 10, "--execute")

    def committed(self, group: str) -> int:
        return int(self.cluster.json("group", "describe", group)[0]["partitions"][0]["committed_offset"])


def press_twice(tab: Tab, button: str, outcome: str, **fields: str) -> None:
    """Sends the form twice, so that only the broker can prevent a second effect."""
    tab.fill(**fields)
    tab.page.get_by_role("button", name=button, exact=True).evaluate(CLICK_TWICE, LATENCY_MS // 2)
    tab.shows(outcome, "#notices")


def double_click(tab: Tab, button: str, outcome: str, **fields: str) -> None:
    tab.fill(**fields)
    tab.page.get_by_role("button", name=button, exact=True).dblclick(delay=LATENCY_MS // 4)
    tab.shows(outcome, "#notices")


def use_every_form(setup: Setup, name: str, press: Callable[..., None]) -> None:
    cluster, topic = setup.cluster, f"{name}-made"
    setup.group(name)
    with setup.tab() as tab:
        press(tab.open(f"/groups/reset?id={name}&to=%2B100"), "Reset 1 partition", "were reset")
        assert setup.committed(name) == 110
        press(tab.open(f"/groups/delete?id={name}"), "Delete group", "was deleted")

        press(tab.open("/create-topic"), "Create topic", "was created", name=topic, partitions="1")
        press(tab.open(f"/topics/{topic}/produce"), "Produce", "was produced", value="once")
        assert [record["value"] for record in cluster.records(topic)] == ["once"]
        press(tab.open(f"/topics/{topic}/configuration?edit=retention.ms"), "Save", "was changed", value="1d")
        press(tab.open(f"/topics/{topic}/add-partitions"), "Add partitions", "added")
        press(tab.open(f"/topics/{topic}/delete"), "Delete topic", "was deleted", confirmation=topic)

        press(tab.open("/security/users/create"), "Create user", "was created", name=name, password=PASSWORD, repeated=PASSWORD)
        press(tab.open(f"/security/users/password?name={name}"), "Change password", "was changed", confirmation=name, password="new", repeated="new")
        press(tab.open(f"/security/users/delete?name={name}"), "Delete user", "was deleted", confirmation=name)
        acl = f"principal=User:{name}&permission=allow&operation=read&kind=topic&name={name}&host=*"
        press(tab.open(f"/security/acls/add?{acl}"), "Add ACL", "was added")
        press(tab.open(f"/security/acls/delete?{acl}"), "Delete ACL", "was deleted")

        tab.open("/schemas/register").submit("Check compatibility", subject=name, schema='"int"')
        press(tab, "Register", "was registered")
        assert len(cluster.json("schema", "versions", name)) == 1


def a_form_that_is_sent_twice_has_one_effect(setup: Setup) -> None:
    use_every_form(setup, "twice", press_twice)


def a_double_click_has_one_effect(setup: Setup) -> None:
    use_every_form(setup, "double", double_click)


def a_double_click_does_not_confirm_the_next_page(setup: Setup) -> None:
    with setup.tab() as tab:
        tab.open("/security/acls/new").submit("Review", principal="User:hasty", name="orders")
        button = tab.page.get_by_role("button", name="Add ACL")
        button.evaluate("button => button.form.addEventListener('submit', () => console.error('submitted'))")
        button.hover()
        tab.page.mouse.down(click_count=2)
        tab.page.mouse.up(click_count=2)
        assert tab.has("button", "Add ACL")
    assert not setup.cluster.json("acl", "list", "--principal", "User:hasty")


def going_back_to_a_form_submits_it_anew(setup: Setup) -> None:
    setup.cluster.logctl("topic", "create", "again", "--partitions", 1)
    with setup.tab() as tab:
        tab.open("/topics/again/produce").submit("Produce", value="same")
        tab.page.go_back()
        tab.submit("Produce", value="same")
    assert len(setup.cluster.records("again")) == 2


def a_corrected_schema_is_checked_again(setup: Setup) -> None:
    with setup.tab() as tab:
        tab.open("/schemas/register").submit("Check compatibility", subject="corrected", schema='{\n"type": "int"\n}')
        tab.submit("Register", schema='{\n"type": "long"\n}')
        assert "Nothing was registered" in tab.text()
        setup.audit(tab, "corrected-schema")
        with tab.page.expect_navigation():
            tab.page.press("#f-subject", "Enter")
        assert "corrected" not in setup.cluster.logctl("schema", "list")
        tab.submit("Register")
        assert json.loads(setup.cluster.shell(tab.command())) in ("long", {"type": "long"})


def a_changed_reset_is_previewed_again(setup: Setup) -> None:
    setup.group("changed")
    with setup.tab() as tab:
        tab.open("/groups/reset?id=changed").submit("Preview", to="end")
        tab.submit("Reset 1 partition", 409, to="20")
        assert setup.committed("changed") == 10 and tab.table("Preview")[0]["New"] == "20"
        setup.audit(tab, "changed-reset")
        with tab.page.expect_navigation():
            tab.page.press("#f-to", "Enter")
        assert setup.committed("changed") == 10
        tab.submit("Reset 1 partition")
        assert setup.committed("changed") == 20

        setup.cluster.logctl("topic", "add-partitions", "changed", "--to", 2)
        tab.until("the partition is known", lambda: tab.open("/topics/changed").stat("Partitions") == "2")
        tab.open("/groups/reset?id=changed&topic=changed&to=-5").submit("Reset 1 partition", 409)
        setup.audit(tab, "partial-reset")
        tab.page.check("[name=allows_partial]")
        tab.submit("Reset 1 partition")
        assert setup.committed("changed") == 15


def internal_topics_are_refused(setup: Setup) -> None:
    setup.group("kept")
    with setup.tab() as tab:
        for topic in ("__consumer_offsets", "_schemas"):
            for form in ("delete", "add-partitions", "configuration?edit=cleanup.policy"):
                assert "their own state" in tab.open(f"/topics/{topic}/{form}", 403).text()
        setup.audit(tab, "internal-topic")
        assert not tab.open("/topics/__consumer_offsets/configuration").has("link", "Delete topic")
        setup.audit(tab, "internal-configuration")
        tab.open("/create-topic").submit("Create topic", 403, name="__transaction_state")


def a_compacted_topic_keeps_its_keys_in_place(setup: Setup) -> None:
    setup.cluster.logctl("topic", "create", "customers", "--partitions", 6, "--config", "cleanup.policy=compact")
    with setup.cluster.producer() as producer:
        for n in range(20):
            producer.produce("customers", "old", f"customer-{n}")
    with setup.tab() as tab:
        tab.open("/topics/customers/produce").submit("Produce", 409, key="customer-1", value="new")
        assert "crc32" in tab.text("#e-partitioner")
        setup.audit(tab, "wrong-partitioner")
        tab.submit("Produce", partitioner="crc32")
        assert len({record["partition"] for record in setup.cluster.records("customers") if record["key"] == "customer-1"}) == 1
        tab.open("/topics/customers/add-partitions").submit("Add partitions", 409)
        setup.audit(tab, "compacted-partitions")
        tab.page.check("[name=remap_keys]")
        tab.submit("Add partitions")


def the_live_tail_shows_a_new_partition(setup: Setup) -> None:
    cluster = setup.cluster
    cluster.logctl("topic", "create", "widened", "--partitions", 1)
    with setup.tab() as tab:
        tab.tolerate_status(503)  # of a poll that times out; the next one continues
        tab.open("/topics/widened/records").page.click("#tail")
        cluster.logctl("topic", "add-partitions", "widened", "--to", 2)
        until(DEADLINE, "the partition exists", lambda: len(cluster.json("topic", "offsets", "widened")) == 2)
        cluster.logctl("produce", "widened", "--partition", 1, given="in the new partition\n")
        tab.page.click("#tail")
        tab.shows("in the new partition")


def values_from_a_page_are_accepted(setup: Setup) -> None:
    setup.group("pasted")
    with setup.tab() as tab:
        time = tab.open("/topics/pasted/records?from=0").table("Records")[0]["Timestamp"]
        tab.submit("Show", from_=time)
        assert time.endswith(" UTC") and tab.table("Records")[0]["Offset"] == "0"
        tab.open("/groups/reset?id=pasted").submit("Preview", to=time)
        assert tab.table("Preview")[0]["New"] == "0"
        tab.open("/create-topic").submit("Create topic", name="units", configs="retention.ms=7D\nretention.bytes=10GB")
        values = [row["Value"].split()[0] for row in tab.open("/topics/units/configuration").table("Configuration")[:2]]
        assert values == ["604800000", "10000000000"], values


def an_error_marks_and_focuses_its_field(setup: Setup) -> None:
    with setup.tab() as tab:
        for path, button, fields, wrong in [
            ("/create-topic", "Create topic", {"name": "wide", "replicas": "9"}, "replicas"),
            ("/security/acls/new", "Review", {"principal": "User: ann", "name": "orders"}, "principal"),
            ("/security/acls/new", "Review", {"principal": "User:ann", "name": "orders", "host": "localhost"}, "host"),
            ("/topics/__consumer_offsets/records", "Show", {"from_": "soon"}, "from"),
        ]:
            tab.open(path).submit(button, 400, **fields)
            tab.page.wait_for_selector(f"#f-{wrong}[aria-invalid]:focus")
            assert tab.page.locator("[aria-invalid]").count() == tab.page.locator("main [role=alert]").count() == 1
            setup.audit(tab, f"invalid-{wrong}")


CORE = [a_form_that_is_sent_twice_has_one_effect, a_double_click_does_not_confirm_the_next_page, a_corrected_schema_is_checked_again,
        a_changed_reset_is_previewed_again, the_live_tail_shows_a_new_partition]
OTHERS = [a_double_click_has_one_effect, going_back_to_a_form_submits_it_anew, internal_topics_are_refused, a_compacted_topic_keeps_its_keys_in_place,
          values_from_a_page_are_accepted, an_error_marks_and_focuses_its_field]


def main() -> None:
    command_line = parser(__doc__)
    command_line.add_argument("--core", action="store_true", help="run only the tests of `.ci/run all`")
    command_line.add_argument("--screenshots", type=pathlib.Path, help="save each rejected form there, in light, in dark and on a phone")
    options, report = parse(command_line), Report()
    with Deployment(options, secured=True, services=True) as cluster, chromium() as browser:
        cluster.add_user("operator")
        run_tests(report, selected(options, CORE if options.core else CORE + OTHERS), Setup(cluster, browser, options.screenshots))
    report.finish(cluster.brokers[0])


if __name__ == "__main__":
    main()
