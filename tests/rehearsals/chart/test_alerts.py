"""The alerts and the dashboard, with the labels that the ServiceMonitor yields."""

import json

from .control_plane import until
from .prometheus import SUPPLIED, Prometheus


def test_quorum_loss_fires_for_the_affected_release_only(cluster, tmp_path, cleanup):
    # All have the same job name. The leader of one must not hide that another has none.
    broken, healthy, vanished = releases = [cluster(cleanup, tmp_path) for _ in range(3)]
    for release, replicas in zip(releases, (3, 1, 1), strict=True):
        release.install(f"--set replicas={replicas},metrics.serviceMonitor.interval=2s")
        release.follow("Enable alerts")
    prometheus = Prometheus(cleanup, tmp_path, releases)

    def is_quiet(release):
        return not prometheus.critical_alerts(release, "pending", "firing")

    def leaders_in_dashboard(release):
        panels = json.loads(SUPPLIED.with_name("dashboard.json").read_text())["panels"]
        [query] = [it["expr"] for panel in panels for it in panel.get("targets", []) if "leader_uptime" in it["expr"]]
        return prometheus.values(query.replace("$job", "zk-quorate-metrics").replace("$namespace", release.namespace))

    until("all pods are scraped", lambda: prometheus.values('up{job="zk-quorate-metrics"}') == [1] * 5)
    until("no alert is pending", lambda: all(map(is_quiet, releases)))
    assert [leaders_in_dashboard(it) for it in releases] == [[1]] * 3

    for pod in broken.pods()[1:]:
        pod.container.set_reachable(False)
    vanished.node.is_schedulable = False
    vanished.run("kubectl delete pod zk-quorate-0")
    names = ["ZookeeperNoLeader", "ZookeeperServerDown", "QuorateNotServing"]
    expected = {(source, name) for source in ("chart", "supplied") for name in names}
    until("the alerts fire", lambda: prometheus.critical_alerts(broken, "firing") == expected)
    until("missing pods are noticed", lambda: ("chart", names[0]) in prometheus.critical_alerts(vanished, "firing"))
    assert is_quiet(healthy)
    assert leaders_in_dashboard(broken) == [0]

    for pod in broken.pods()[1:]:
        pod.container.set_reachable(True)
    vanished.node.is_schedulable = True
    until("the alerts resolve", lambda: all(map(is_quiet, releases)))
