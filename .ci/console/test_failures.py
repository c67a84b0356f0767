"""The console while brokers fail, and under load. A page must say what it does not know, and never show it as zero. Needs root."""

import concurrent.futures
import contextlib
import http.client
import pathlib
import random
import threading
import urllib.request

from cluster.network import Namespaces, both_ways
from console.deployment import Deployment, commit_groups, parser, run_tests, selected
from console.tabs import chromium, number
from harness.disk import small_disk
from harness.driver import parse
from harness.namespaces import enter_private_mounts, enter_private_network
from harness.report import DEADLINE, Report, until

PAGES = ["/", "/brokers", "/topics", "/topics/single", "/topics/single/records", "/groups", "/groups?id=readers", "/transactions", "/security/acls"]
MB = 1_000_000


def add_topics(cluster):
    """Each broker has the only replica of one partition of `single`, in which a group lags by 10 records."""
    cluster.logctl("topic", "create", "single", "--partitions", 3, "--replicas", 1)
    cluster.logctl("topic", "create", "safe", "--partitions", 3)
    assert len(set(cluster.leaders("single").values())) == 3
    for partition in range(3):
        for topic in ("single", "safe"):
            cluster.logctl("produce", topic, "--partition", partition, given="x\n" * 10)
    cluster.logctl("group", "seek", "readers", "--topic", "single", "--to", "start", "--execute")


def loses_a_broker(options, browser, fail, recover, **how):
    with Deployment(options, **how) as cluster, browser.tab(cluster.console()) as tab, browser.tab(cluster.console()) as overview:
        add_topics(cluster)
        victim = cluster.node_id(1)
        overview.open("/").shows("every replica is in sync")
        fail(cluster)
        overview.shows(f"Broker {victim} is down")
        # That banner has a request of its own, and can appear before the page is refreshed.
        overview.shows("Start the brokers that are down")
        assert (up := overview.stat("Brokers up")) == "2 of 3", f"{up}: {overview.text()[:600]}"
        overview.audit()
        for path in PAGES:
            tab.open(path)
        tab.open("/groups?id=readers").shows("at least 20")
        assert sorted(row["Lag"] for row in tab.table("Partitions")) == ["10", "10", "unknown"] and tab.stat("Behind by") == "unknown"
        tab.open("/groups").shows("at least 20")
        tab.open("/topics/single/consumers").shows("at least 20")
        assert len(tab.open("/topics/single/records").table("Records")) == 20 and "1 partition are missing" in tab.text("#notices")
        assert sorted(row["End offset"] for row in tab.open("/topics/single").table("Partitions")) == ["10", "10", "unknown"]
        tab.until("a replicated topic is complete", lambda: len(tab.open("/topics/safe/records").table("Records")) == 30)
        assert "Could not plan" in tab.open("/groups/reset?id=readers&to=end", 400).text()
        tab.open("/groups?id=readers")
        recover(cluster)
        overview.shows("every replica is in sync")
        tab.until("the lag is known again", lambda: tab.stat("Lag") == "30")


def a_broker_is_down(options, browser):
    loses_a_broker(options, browser, lambda cluster: cluster.brokers[1].kill(), lambda cluster: cluster.brokers[1].start())


def a_broker_hangs(options, browser):
    loses_a_broker(options, browser, lambda cluster: cluster.brokers[1].pause(), lambda cluster: cluster.brokers[1].resume())


def a_broker_is_isolated(options, browser):
    def isolate(cluster):
        cluster.network.cut(both_ways(1, [0, 2]))
        with browser.tab(cluster.console(1)) as tab:
            tab.open("/").shows("There is no controller")
            assert_lag_is_not_understated(tab)
    loses_a_broker(options, browser, isolate, lambda cluster: cluster.network.heal(), network=Namespaces(3), settings={"LOGD_CONSOLE__ENABLE": "true"})


def assert_lag_is_not_understated(tab):
    tab.open("/groups").shows("missing|unknown")
    assert "No consumer groups" not in tab.text()
    assert all(row["Lag"].startswith(("unknown", "at least")) for row in tab.table("Consumer groups"))
    assert tab.open("/groups?id=readers").stat("Lag").startswith(("unknown", "at least"))


def there_is_no_metadata_quorum(options, browser):
    with Deployment(options) as cluster, browser.tab(cluster.console()) as tab:
        add_topics(cluster)
        for broker in cluster.brokers[1:]:
            broker.kill()
        tab.open("/").shows("There is no controller")
        for path in PAGES:
            tab.open(path)
        assert_lag_is_not_understated(tab)
        tab.until("no partition is read", lambda: "3 partitions are missing" in tab.open("/topics/safe/records").text("#notices"))
        assert "No records yet" not in tab.text()
        tab.open("/create-topic").submit("Create topic", 503, name="late")
        tab.open("/topics/safe/produce").submit("Produce", 503, value="late")


def the_consoles_own_broker_stops(options, browser):
    with Deployment(options) as cluster, browser.tab(cluster.console()) as overview, browser.tab(cluster.console()) as tail:
        add_topics(cluster)
        tabs = [overview.open("/"), tail.open("/topics/safe/records")]
        cluster.brokers[0].kill()
        for tab in tabs:
            tab.tolerated.append("Failed to load resource")
            tab.shows("Retrying", "#connection")
        cluster.logctl("produce", "safe", given="meanwhile\n")
        cluster.brokers[0].start()
        tail.shows("meanwhile")
        overview.until("the warning is gone", lambda: not overview.text("#connection"))


def a_disk_is_full(options, browser):
    cluster = Deployment(options)
    with small_disk(options.scratch, 700) as disk:
        cluster.brokers[1].data = disk.mountpoint / "data"
        with cluster, browser.tab(cluster.console(1)) as tab:
            add_topics(cluster)
            victim = cluster.node_id(1)
            partition = next(index for index, leader in cluster.leaders("single").items() if leader is cluster.brokers[1])
            disk.fill(leave_mb=2)
            tab.open("/").shows(f"Disk full on broker {victim}")
            assert "tolerates fewer failures" not in tab.text("#health header")
            assert len(tab.open("/topics/single/records").table("Records")) == 30
            tab.open("/topics/single/produce").submit("Produce", 503, value="x", partition=str(partition))
            disk.give_back()
            tab.open("/").shows("every replica is in sync")


def fetch(url):
    with urllib.request.urlopen(url, timeout=DEADLINE) as response:
        return response.read().decode()


def peak_memory_mb(broker, work):
    """The highest anonymous memory of the broker while `work` runs."""
    status, peak = pathlib.Path(f"/proc/{broker.process.pid}/status"), 0
    while concurrent.futures.wait(work, timeout=0.02).not_done:
        peak = max(peak, int(status.read_text().split("RssAnon:")[1].split()[0]) // 1024)
    return peak


def records_have_50_mb(options, browser):
    value = random.Random(1).randbytes(25 * MB).hex()
    with Deployment(options) as cluster, browser.tab(cluster.console()) as tab:
        cluster.logctl("topic", "create", "large", "--partitions", 1, "--config", "max.message.bytes=64MiB")
        (cluster.home / "large").write_text(value)
        cluster.logctl("produce", "large", given="first\n")
        for _ in range(3):
            cluster.logctl("produce", "large", "--whole", cluster.home / "large")
        rows, stops = tab.open("/topics/large/records").table("Records"), 0
        while tab.has("link", "Continue the scan"):
            assert "stopped early" in tab.text("#scan") and len(tab.page.content()) < MB
            tab.click("Continue the scan")
            rows, stops = rows + tab.table("Records"), stops + 1
        assert [(row["Offset"], row["Size"]) for row in rows] == [("3", "47.7 MiB"), ("2", "47.7 MiB"), ("1", "47.7 MiB"), ("0", "5 B")], tab.text("#notices")
        assert stops
        assert "first 256 KiB of 47.7 MiB" in tab.open("/topics/large/records/0/1").text("#value")
        with tab.page.expect_download() as download:
            tab.page.get_by_role("link", name="Download value").click()
        assert pathlib.Path(download.value.path()).read_text() == value

        # Without a bound, these scans would hold 2 GB at once.
        with concurrent.futures.ThreadPoolExecutor(40) as pool:
            scans = [pool.submit(fetch, f"{tab.root}/topics/large/records?q=nothing") for _ in range(40)]
            peak = peak_memory_mb(cluster.brokers[0], scans)
        assert all("stopped early" in scan.result() or "are missing" in scan.result() for scan in scans)
        print(f"     40 scans: at most {peak} MB")
        assert peak < 1000


def poll_like_a_tab(address, path, stop):
    """Returns the statuses that it got. It keeps its connection open, as a browser of its own would."""
    statuses = []
    with contextlib.closing(http.client.HTTPConnection(address, timeout=DEADLINE)) as connection:
        while not statuses or not stop.wait(1):
            is_due = "tail" in path or len(statuses) % 5 == 0
            connection.request("GET", "/console" + (path if is_due else "/status"), headers={"X-Console-Poll": "1"})
            with connection.getresponse() as response:
                response.read()
                statuses.append(response.status)
    return statuses


def probes_answer_beside_100_tabs(options, browser):
    """One tab is real. The others only send its requests, because 100 visible tabs would take more CPU than the brokers get."""
    paths, stop = ["/", "/groups", "/topics", "/topics/safe/records/tail?cursor=5.5.5"], threading.Event()
    with Deployment(options) as cluster, browser.tab(cluster.console()) as tab, concurrent.futures.ThreadPoolExecutor(99) as pool:
        add_topics(cluster)
        tab.open("/topics/safe/records")
        polls = [pool.submit(poll_like_a_tab, cluster.brokers[0].address("admin"), paths[n % 4], stop) for n in range(99)]
        try:
            for n in range(10):
                cluster.logctl("produce", "safe", given=f"round {n}\n")
                tab.shows(f"round {n}")
                assert [cluster.brokers[0].page(path) for path in ("/livez", "/readyz", "/metrics")] == [200] * 3
        finally:
            stop.set()
        assert {status for poll in polls for status in poll.result()} == {200}


def there_are_10000_partitions_and_2000_groups(options, browser):
    with Deployment(options) as cluster, browser.tab(cluster.console()) as tab:
        cluster.logctl("topic", "create", "wide", *(f"wide-{n}" for n in range(9)), "--partitions", 1000, "--replicas", 1)
        cluster.logctl("produce", "wide", "--partition", 0, given="x\n" * 7)
        cluster.logctl("produce", "wide", "--partition", 999, given="last\n")
        commit_groups(cluster, [f"group-{n:04}" for n in range(2000)], "wide")
        until(DEADLINE, "every partition has a leader", lambda: len(cluster.leaders("wide")) == 1000)

        tab.open("/").shows("every replica is in sync")
        assert number(tab.stat("Partitions")) == cluster.json("cluster", "info")["partitions"] > 10_000
        tab.until("the overview lists groups", lambda: len(tab.table("Groups that lag most")) == 5)
        assert [row["Partitions"] for row in tab.open("/topics").table("Topics")] == ["1,000"] * 10
        tab.open("/groups?sort=id").shows("of 2,000")
        tab.click("Last")
        assert [(row["Group"], row["Lag"]) for row in tab.table("Consumer groups")] == [(f"group-{n}", "7") for n in range(1950, 2000)]
        assert len(tab.open("/topics/wide").table("Partitions")) == 50
        assert len(tab.open("/topics/wide/records").table("Records")) == 7 and "first 200 of 1,000 partitions" in tab.text()
        tab.submit("Show", partition="800-999")
        assert [row["Value"] for row in tab.table("Records")] == ["last"]
        tab.open("/groups/reset?id=group-0000&topic=wide&to=end").submit("Reset 1,000 partitions")
        assert cluster.json("group", "lag", "group-0000")[0]["lag"] == 0


TESTS = [a_broker_is_down, a_broker_hangs, a_broker_is_isolated, there_is_no_metadata_quorum, the_consoles_own_broker_stops, a_disk_is_full,
         records_have_50_mb, probes_answer_beside_100_tabs, there_are_10000_partitions_and_2000_groups]


def main():
    options, report = parse(parser(__doc__)), Report()
    enter_private_network()
    enter_private_mounts()
    with chromium() as browser:
        run_tests(report, selected(options, TESTS), options, browser)
    report.finish()


if __name__ == "__main__":
    main()
