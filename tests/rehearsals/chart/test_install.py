"""Ways to install the chart. Each must bootstrap exactly one ensemble."""

import shutil

from .control_plane import until
from .release import CHART, INSTALL, guide

# The exit code of `quorate` if a server does not respond.
UNAVAILABLE = 8
# The exit code of `quorate bootstrap` if the server already has data.
HAS_DATA = 7


def test_reinstalling_over_retained_volumes_keeps_the_ensemble(release):
    release.install()
    assert "Mode:" in release.run("kubectl exec zk-quorate-0 -- zkServer.sh status")
    release.create("kept")
    release.run("helm uninstall zk")
    until("the pods are gone", lambda: not release.manifests())
    release.run("kubectl delete pvc data-zk-quorate-2")
    release.install()
    release.expect("kept")


def test_scaling_while_the_only_server_is_unreachable_bootstraps_nothing(release):
    def sync(replicas):
        """Like Argo CD, renders every revision as an install. The Job gives up sooner."""
        render = f"helm template zk packaging/helm/quorate --set replicas={replicas}"
        release.run(f"{render} | sed s/--wait=3600/--wait=3/ | kubectl apply --filename -")

    sync(1)
    release.settle()
    release.create("kept")
    [first] = release.pods()
    first.container.set_reachable(False)
    earlier = set(release.node.pods)
    sync(3)
    new = release.pods()[1:]
    # A server names this key when nothing else keeps it from bootstrapping.
    until("the new servers wait", lambda: all("db.autocreate" in it.container.log.read_text() for it in new))
    [name] = until("the Job has a pod", lambda: [it for it in set(release.node.pods) - earlier if "bootstrap" in it])
    codes = release.node.pods[name].exit_codes
    attempts = len(codes) + 2
    until("the Job has made a whole attempt", lambda: 0 in codes or len(codes) >= attempts)
    assert set(codes) == {UNAVAILABLE}
    assert not [it for pod in new for it in ("identity", "initialize") if (pod.volumes["data"] / it).exists()]
    first.container.set_reachable(True)
    until("the Job succeeds", lambda: 0 in codes)
    release.settle()
    release.expect("kept")


def test_pods_without_data_can_be_bootstrapped_by_hand(release):
    release.run(f"{INSTALL.command('helm install')} --set bootstrap.enabled=false,persistence.enabled=false")
    bootstrap = INSTALL.inline("quorate bootstrap")
    *majority, last = release.pods()
    for pod in majority:
        release.run(bootstrap, POD=pod.name)
    release.settle()
    release.run(f"{bootstrap}; test $? = {HAS_DATA}", POD=last.name)
    release.create("new")
    release.expect("new")


def test_the_platform_or_the_operator_chooses_the_user(release):
    def owners():
        return {(it.volumes["data"] / "identity").stat().st_uid for it in release.pods()}

    def requested_ids():
        fields = {field for pod in release.node.pods.values() for field in pod.spec["securityContext"]}
        return fields & {"runAsUser", "runAsGroup", "fsGroup"}

    release.node.assigned_ids = {"runAsUser": 1000650000, "fsGroup": 1000650000}
    release.follow("Install on OpenShift")
    release.settle()
    assert not requested_ids()
    assert owners() == {1000650000}
    release.create("kept")
    release.follow("A copy outside the cluster")
    release.follow("Replace a member", "set-aside")
    assert not requested_ids(), "--reuse-values has restored the default user"

    release.upgrade("--set podSecurityContext.runAsUser=1000720000,podSecurityContext.fsGroup=1000720000")
    release.settle()
    assert {it.security["runAsUser"] for it in release.pods()} == {1000720000}
    release.create("later")
    release.expect("kept", "later")
    release.run("kubectl exec zk-quorate-0 -- quorate health")


def test_the_chart_is_an_optional_dependency(release):
    release.chart = release.directory / "parent"
    (release.chart / "charts").mkdir(parents=True)
    (shutil.copytree if CHART.is_dir() else shutil.copy)(CHART, release.chart / "charts" / CHART.name)
    dependencies = guide("Use the chart as a dependency").block()
    (release.chart / "Chart.yaml").write_text(f"apiVersion: v2\nname: parent\nversion: 1.0.0\n{dependencies}")
    values = "global: {team: a}\nquorate: {enabled: true, platformAssignsUser: true}\n"
    (release.chart / "values.yaml").write_text(values)
    release.node.assigned_ids = {"runAsUser": 1000650000, "fsGroup": 1000650000}

    release.install("--set quorate.enabled=false")
    assert not release.get("statefulsets", "apis/apps/v1")["items"]
    enable = "helm upgrade zk packaging/helm/quorate --reset-values --wait --wait-for-jobs"
    release.run(enable)
    assert {it.security["runAsUser"] for it in release.pods()} == {1000650000}
    release.create("kept")
    release.run(enable)
    assert not release.get("jobs", "apis/batch/v1")["items"], "a later upgrade can bootstrap"
    for setting, is_new in [("fullnameOverride=renamed", False), ("nameOverride=separate", True)]:
        assert ("kind: Job" in release.upgrade(f"--set quorate.{setting} --dry-run=server")) == is_new, setting

    notes = guide("Use the chart as a dependency").inline("notes")
    assert "Warning:" in release.upgrade(f"--set-json 'quorate.maintenance.pods=[2]' --dry-run=server {notes}")

    release.upgrade("--set quorate.enabled=false")
    until("the pods are gone", lambda: not release.manifests())
    release.run(enable)
    assert not release.get("jobs", "apis/batch/v1")["items"], "emptied disks would get a new ensemble"
    release.expect("kept")
