"""Measures the console on three brokers: first paint with many topics, the CPU cost of an open overview, and how soon it shows a dead broker."""

import os
import pathlib
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from console.deployment import Deployment, commit_groups, parser
from console.tabs import Chromium, chromium
from harness.driver import parse

FIRST_PAINT = """() => new Promise(resolve => new PerformanceObserver(list => {
  for (const entry of list.getEntriesByName("first-contentful-paint")) resolve(entry.startTime);
}).observe({type: "paint", buffered: true}))"""
SHOWS_DEAD_BROKER = """() => { window.shown = new Promise(resolve => new MutationObserver(() => {
  if (document.querySelector("main").textContent.includes("is down")) resolve(Date.now());
}).observe(document.body, {subtree: true, childList: true, characterData: true})) }"""


def first_paint(cluster: Deployment, browser: Chromium, rounds: int) -> None:
    for path in ("/", "/topics", "/groups"):
        times = []
        for _ in range(rounds):
            # Each load has an empty browser cache, and comes after the console's own has expired.
            with browser.tab(cluster.console()) as tab:
                # A response without assets starts the tab's process, which is not the console's time.
                tab.open("/status").tolerate_status(404)
                tab.page.wait_for_timeout(600)
                times.append(tab.open(path).page.evaluate(FIRST_PAINT))
        print(f"first paint of {path}: median {statistics.median(times):.0f} ms, maximum {max(times):.0f} ms")


def cpu_percent(cluster: Deployment, seconds: float) -> list[float]:
    """Of one core, for each broker."""
    def used(broker: Any) -> float:
        fields = pathlib.Path(f"/proc/{broker.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    before = [used(broker) for broker in cluster.brokers]
    time.sleep(seconds)
    return [100 * (used(broker) - start) / seconds for broker, start in zip(cluster.brokers, before, strict=True)]


def overview_cost(cluster: Deployment, browser: Chromium, seconds: float) -> None:
    idle = cpu_percent(cluster, seconds)
    with browser.tab(cluster.console()) as tab:
        tab.open("/")
        watched = cpu_percent(cluster, seconds)
    # Work left over from the setup would inflate the first baseline, and hide the cost.
    idle = min(idle, cpu_percent(cluster, seconds), key=sum)
    print(f"an open overview costs {watched[0] - idle[0]:.2f} % of a core on its broker (idle: {idle[0]:.2f} %), "
          f"and {sum(watched) - sum(idle):.2f} % on all three (idle: {sum(idle):.2f} %)")


def dead_broker(cluster: Deployment, browser: Chromium) -> None:
    victim = cluster.brokers[1]
    for how, fail, recover in [("frozen", victim.pause, victim.resume), ("killed", victim.kill, victim.start)]:
        with browser.tab(cluster.console()) as tab:
            tab.open("/").shows("The cluster is healthy")
            tab.page.evaluate(SHOWS_DEAD_BROKER)
            started = time.time()
            fail()
            tab.shows("is down")
            print(f"a {how} broker shows after {tab.page.evaluate('window.shown') / 1000 - started:.1f} s")
            recover()


def main() -> None:
    command_line = parser(__doc__)
    command_line.add_argument("--topics", type=int, default=1000, help="each has one partition with three replicas")
    command_line.add_argument("--groups", type=int, default=100)
    command_line.add_argument("--rounds", type=int, default=5, help="loads of each page")
    command_line.add_argument("--seconds", type=float, default=30, help="how long CPU time is counted, with and without the overview")
    options = parse(command_line)
    with Deployment(options) as cluster, chromium() as browser:
        names = [f"topic-{n:04}" for n in range(options.topics)]
        with ThreadPoolExecutor(20) as pool:
            list(pool.map(lambda first: cluster.logctl("topic", "create", *names[first:first + 25], "--partitions", 1), range(0, len(names), 25)))
        cluster.logctl("produce", names[0], given="x\n" * 100)
        commit_groups(cluster, [f"group-{n}" for n in range(options.groups)], names[0])
        first_paint(cluster, browser, options.rounds)
        overview_cost(cluster, browser, options.seconds)
        dead_broker(cluster, browser)


if __name__ == "__main__":
    main()
