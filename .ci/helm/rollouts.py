"""Rolling restarts beside brokers that are down, and the ways to stop a cluster and start it again."""

import json
from pathlib import Path

from harness.driver import ROOT
from harness.report import DEADLINE, until
from helm.application import Application, application
from helm.release import CHART, Release, Values, command


def changed(number: int) -> Values:
    return {"podAnnotations": {"change": str(number)}}


def crash(release: Release, pod: str) -> None:
    """Its broker dies without a preStop hook, and stays down until the pod is deleted."""
    container = release.pods()[pod]["status"]["containerStatuses"][0]["containerID"].partition("//")[2]
    command("ctr", "tasks", "kill", "--signal", "STOP", container)
    release.kubectl("set", "image", f"pod/{pod}", "logd=localhost/absent:1")
    command("ctr", "tasks", "kill", "--signal", "KILL", container)
    until(DEADLINE, f"{pod} is down", lambda: not release.is_ready(pod), 1)


def pause_below(release: Release, ordinal: int) -> None:
    """The rollout leaves the pods below this one alone, so that a fault can come between two of its steps."""
    release.kubectl("patch", "statefulset/logd", "-p", json.dumps({"spec": {"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}}))


def is_terminating(release: Release, pod: str) -> bool:
    return "deletionTimestamp" in release.pods().get(pod, {}).get("metadata", {})


def assert_held(release: Release, running: Application, *pods: str) -> None:
    """The pods are terminating, wait for logd-0, and serve the application meanwhile."""
    def waits(pod: str) -> bool:
        reasons = [line for line in release.kubectl("logs", pod).splitlines() if "this pod is terminating" in line]
        return bool(reasons) and "it keeps running" in reasons[-1] and "(logd-0." in reasons[-1]

    until(DEADLINE, f"{pods} are terminating", lambda: all(is_terminating(release, pod) for pod in pods), 1)
    before = release.processes()
    until(2 * DEADLINE, f"{pods} wait for logd-0", lambda: all(map(waits, pods)), 2)
    enough = len(running.consumed) + 50 * running.partitions
    until(2 * DEADLINE, "the application goes on", lambda: len(running.consumed) >= enough, 0.5)
    assert all(release.processes()[pod] == before[pod] and waits(pod) for pod in pods), "a pod has stopped"


def wait_until_replaced(release: Release, pod: str, before: tuple[str, int]) -> None:
    until(3 * DEADLINE, f"{pod} is replaced and ready", lambda: release.processes().get(pod, before)[0] != before[0] and release.is_ready(pod), 0.5)


def rollout_beside_a_lost_broker(_: Path) -> None:
    """A broker is down before a rollout, and again in the middle of it. Then a second change makes two pods wait at once."""
    release = Release("shop")
    release.upgrade({"hooks": {"timeoutSeconds": 20}})
    release.logctl("topic", "create", "orders", "-p", 6)
    with application("orders", release.bootstrap) as running:
        crash(release, "logd-0")
        assert "hooks.forceRollout" in release.refused(changed(1))
        last = release.processes()["logd-2"]
        pause_below(release, 2)
        release.kubectl("rollout", "restart", "statefulset/logd")
        assert_held(release, running, "logd-2")
        release.kubectl("delete", "pod", "logd-0")
        wait_until_replaced(release, "logd-2", last)
        release.wait_until_settled()
        crash(release, "logd-0")
        pause_below(release, 0)
        assert_held(release, running, "logd-1")
        release.helm("upgrade", CHART, "-f", release.write_values(changed(2)), "--set", "hooks.forceRollout=true")
        assert_held(release, running, "logd-1", "logd-2")
        assert "(logd-0." in release.helm("rollback", 1, fails=True)
        release.kubectl("delete", "pod", "logd-0")
        release.wait_for_rollout()


def plain_rollout(_: Path) -> None:
    """A changed manifest waits for a broker that is down, until an operator forces the stop. Then all pods stop, and start again."""
    release, manifest = Release("shop"), (ROOT / "docker/kubernetes/logd.yaml").read_text()
    release.kubectl("apply", "-f", "-", stdin=manifest)
    release.wait_for_rollout()
    release.logctl("topic", "create", "orders", "-p", 6)
    with application("orders", release.bootstrap) as running:
        assert "not been asked to stop" in release.logctl("helm-hook", "stop-now", fails=True)
        crash(release, "logd-0")
        release.kubectl("apply", "-f", "-", stdin=manifest.replace("memory: 2Gi", "memory: 1Gi"))
        assert_held(release, running, "logd-2")
    last = release.processes()["logd-2"]
    release.kubectl("exec", "logd-2", "--", "logctl", "helm-hook", "stop-now")
    wait_until_replaced(release, "logd-2", last)
    release.kubectl("delete", "pod", "logd-0")
    release.wait_for_rollout()

    def stop_and_start(*stop: str) -> None:
        release.kubectl(*stop, stdin=manifest)
        until(3 * DEADLINE, "all pods are gone", lambda: not release.pods(), 1)
        release.kubectl("apply", "-f", "-", stdin=manifest)
        release.wait_for_rollout()
        release.wait_until_settled()

    stop_and_start("scale", "statefulset/logd", "--replicas=0")
    crash(release, "logd-0")
    stop_and_start("delete", "-f", "-")
    assert len(release.logctl("consume", "orders", "-e").splitlines()) == len(running.sent)


def rollout_of_six(_: Path) -> None:
    """Six brokers restart within Helm's default timeout. A change that breaks the first pod to get it is rolled back without force."""
    release = Release("shop")
    release.upgrade({"replicas": 6, "resources": {"requests": {"cpu": "100m"}}})
    release.logctl("topic", "create", "orders", "-p", 12)
    with application("orders", release.bootstrap):
        before = release.processes()
        release.helm("upgrade", CHART, "-f", release.write_values(changed(1)), "--wait")
        after = release.processes()
        assert all(after[pod] != before[pod] and release.is_ready(pod) for pod in before), after
        release.helm("upgrade", CHART, "-f", release.write_values({"config": {"topics": {"auto_create": "perhaps"}}}))
        until(3 * DEADLINE, "logd-5 crashes", lambda: release.processes().get("logd-5", ("", 0))[1], 1)
        release.helm("rollback", 2, "--wait")
        assert all(release.processes()[pod] == after[pod] for pod in after if pod != "logd-5")
    release.wait_until_settled()
