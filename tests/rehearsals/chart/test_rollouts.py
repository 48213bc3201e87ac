"""A rollout restarts no ready voter while another is down.

No server runs here: the tests report each pod's readiness, to keep a rollout at an exact step. Pod 3 is an observer.
"""

import pytest

from .control_plane import ApiError, api, is_ready, until
from .release import INSTALL

NO_HOLD = "rollout.holdWhileDegraded=false"


@pytest.fixture(autouse=True)
def installed(release):
    release.node.is_schedulable = False
    release.run(f"{INSTALL.command('helm install')} --set replicas=4,voters=3")


def path_of(release, ordinal):
    return f"/api/v1/namespaces/{release.namespace}/pods/zk-quorate-{ordinal}"


def report(release, ready):
    """Reports the pods marked + as ready, and the rest as down."""
    # One listing, because the controller may delete a pod between two.
    pods = until("all pods exist", lambda: found if len(found := release.manifests()) == len(ready) else None)
    before = ["+" if is_ready(pod) else "-" for pod in pods]
    # Only changes, and failures first: the controller may replace a pod as soon as another is ready.
    changes = [(mark == "+", ordinal) for ordinal, mark in enumerate(ready) if mark != before[ordinal]]
    for status, ordinal in sorted(changes):
        condition = {"type": "Ready", "status": str(status), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        api(f"{path_of(release, ordinal)}/status", "PATCH", {"status": {"phase": "Running", "conditions": [condition]}})


def observe(release):
    """The controller deletes a pod before it reports the generation as observed."""
    generation = release.stateful_set()["metadata"]["generation"]
    until("the controller has acted", lambda: release.stateful_set()["status"].get("observedGeneration") == generation)


def upgrade(release, ready, settings):
    """Upgrades while the pods marked + are ready. Returns the pods that the controller replaces."""
    report(release, ready)
    until("the status follows", lambda: release.stateful_set()["status"].get("readyReplicas", 0) == ready.count("+"))
    before = release.uids()
    release.upgrade(f"--set {settings}")
    observe(release)
    after = release.uids()
    return [ordinal for ordinal, uid in enumerate(before) if uid not in after]


def is_held(release):
    return release.stateful_set()["spec"]["updateStrategy"]["type"] == "OnDelete"


def test_a_rollout_waits_for_voters_that_are_down(release):
    assert upgrade(release, "-+++", "config.maxClientCnxns=100") == []
    assert "zk-quorate-0." in release.run("helm get notes zk"), "the notes do not name the pod that is down"
    assert upgrade(release, "-+++", "config.maxClientCnxns=100") == [], "repeating the upgrade has ended the hold"
    assert upgrade(release, "++++", "config.maxClientCnxns=100") == [3]
    # That rollout has stopped at pod 3, which an upgrade must be able to repair.
    assert upgrade(release, "+++-", "config.maxClientCnxns=101") == [3]
    assert upgrade(release, "+-+-", "config.maxClientCnxns=102") == []
    assert upgrade(release, "+-+-", f"config.maxClientCnxns=103,{NO_HOLD}") == [3]


def test_an_upgrade_that_restarts_no_pod_holds_nothing(release):
    assert upgrade(release, "-+++", "maintenance.pods={0}") == []
    assert not is_held(release)


def test_reverting_a_manual_edit_waits_for_voters_that_are_down(release):
    report(release, "----")
    release.run("kubectl set image statefulset zk-quorate quorate=quorate:edited")
    observe(release)
    release.run("kubectl delete pod zk-quorate-0 zk-quorate-1 zk-quorate-2")

    def roll_out():
        report(release, "++++")
        return [it["spec"]["containers"][0]["image"] for it in release.manifests()] == ["quorate:edited"] * 4

    until("the edit has rolled out", roll_out)
    assert upgrade(release, "-+++", "replicas=4 --force-conflicts") == []
    assert is_held(release)


def test_a_recreated_stateful_set_waits_for_voters_that_are_down(release):
    report(release, "-+++")
    release.run("kubectl delete statefulset zk-quorate --cascade=orphan")
    release.upgrade("--set config.maxClientCnxns=100")
    assert is_held(release)


def test_the_admission_policy_pauses_a_rollout_but_lets_a_failed_pod_be_replaced(release):
    def would_be_refused(ordinal, user=None):
        try:
            api(f"{path_of(release, ordinal)}?dryRun=All", "DELETE", user=user)
        except ApiError as error:
            return "ValidatingAdmissionPolicy" in str(error)
        return False

    def was_refused(ordinal, culprit):
        events = release.get("events?fieldSelector=reason=FailedDelete")["items"]
        names = (f"Pod zk-quorate-{ordinal} ", f" zk-quorate-{culprit},")
        return any(all(name in event["message"] for name in names) for event in events)

    assert upgrade(release, "+-+-", f"config.maxClientCnxns=100,{NO_HOLD}") == [3]
    assert upgrade(release, "+-+-", "rollout.admissionPolicy=true") == []
    until("the policy applies", lambda: would_be_refused(2, "system:serviceaccount:kube-system:statefulset-controller"))
    assert not would_be_refused(2), "an operator cannot delete a pod"
    before = release.uids()
    report(release, "+-++")
    until("the controller is refused", lambda: was_refused(2, culprit=1))
    assert release.uids() == before
    report(release, "++++")
    until("the rollout resumes", lambda: before[2] not in release.uids())
    assert upgrade(release, "-+-+", "config.maxClientCnxns=101") == []
    until("the controller is refused", lambda: was_refused(3, culprit=0) or was_refused(3, culprit=2))
    before = release.uids()
    report(release, "-+--")
    until("the failed pod is replaced", lambda: before[3] not in release.uids())
