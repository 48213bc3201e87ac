"""Upgrades of the chart and changes of its values, while a client holds a lock and writes."""

import re
import shutil
import subprocess

import pytest
import yaml

from tests.support.product import ROOT, USER_ENVIRONMENT

from .control_plane import until
from .release import CHART, INSTALL, commands
from .workload import uninterrupted


def settings_for(task):
    """Returns the successive settings in a row of the installation page's table."""
    [row] = [it for it in INSTALL.text.splitlines() if it.startswith(f"| {task} |")]
    settings = re.findall(r"`(\S+=\S+)`", row)
    assert settings, row
    return settings


def has_the_listed_members(release):
    listed = release.get("configmaps/zk-quorate-servers")["data"]["lines"].split()
    text = release.pods()[0].container.execute(["quorate", "get", "/zookeeper/config"]).stdout.decode()
    return set(re.findall(r"server\.\S+", text.replace(":participant", "").replace("0.0.0.0:", ""))) == set(listed)


def test_scaling_restarts_no_pod_and_peer_tls_needs_no_downtime(release):
    def apply(settings, restarts):
        for setting in settings:
            before = release.uids()
            release.upgrade(f"--set {setting}")
            release.settle()
            until("the membership follows", lambda: has_the_listed_members(release))
            await_writes()
            assert {old != new for old, new in zip(before, release.uids(), strict=False)} == {restarts}, setting

    release.create_certificate()
    release.install("--set replicas=1,tls.secretName=tls")
    with uninterrupted(release.node) as await_writes:
        apply(["replicas=3", *settings_for("Scale up")], restarts=False)
        apply(["podAnnotations.restart=1"], restarts=True)
        apply(settings_for("Scale down"), restarts=False)
        apply(settings_for("Enable TLS between servers"), restarts=True)


def test_each_running_pod_gets_a_backup_claim(release):
    def pods_to_replace(notes):
        return re.findall(r"delete pod (\S+)", notes)

    release.install()
    with uninterrupted(release.node):
        orphan, upgrade, *rest = commands("A claim for each pod")
        release.run(orphan)
        assert pods_to_replace(release.run(upgrade)) == ["zk-quorate-0", "zk-quorate-1", "zk-quorate-2"]
        for command in rest:
            release.run(command)
        volumes = {it.volumes["backups"] for it in release.pods()}
        assert len(volumes) == 3
        until("every pod has a backup", lambda: all(list(it.glob("*.tar")) for it in volumes))
        assert not pods_to_replace(release.run(upgrade))
        release.run("kubectl delete pod zk-quorate-2")
        release.settle()


def test_adding_backup_claims_deletes_no_pod_while_another_is_missing(release):
    def expect_no_deletion():
        before = release.uids()
        release.run(replace_pods.replace("10m", "10s"))
        assert release.uids() == before

    orphan, upgrade, replace_pods, _ = commands("A claim for each pod")
    release.install()
    with uninterrupted(release.node):
        release.run(orphan)
        # As after a failed upgrade, nothing would recreate a pod.
        expect_no_deletion()
        release.run(upgrade)
        release.run("kubectl delete pod zk-quorate-1")
        expect_no_deletion()
        release.run(orphan)
        release.upgrade("--set backup.enabled=false")
        release.run("kubectl wait --for=create pod zk-quorate-1 --timeout=2m")
        release.run("kubectl wait --for=condition=Ready pod zk-quorate-1 --timeout=2m")
        release.follow("A claim for each pod")
        assert all("backups" in it.volumes for it in release.pods())


@pytest.mark.parametrize("flags", ["--reuse-values", "--values=values.yaml"])
def test_a_release_of_the_last_chart_keeps_its_data_and_settings(release, flags):
    assert "QUORATE_RELEASED" in USER_ENVIRONMENT, "set QUORATE_RELEASED to the binary of the last release"
    source = f"{(ROOT / 'tests/gate/releases.txt').read_text().split()[-1]}:packaging/helm"
    archive = release.directory / "released.tar"
    subprocess.run(["git", "archive", f"--output={archive}", source, "quorate"], cwd=ROOT, check=True)
    shutil.unpack_archive(archive, release.directory / "released")
    release.chart = release.directory / "released/quorate"
    # The working tree can still have the release's version, so the released image gets its own tag.
    metadata, version = release.chart / "Chart.yaml", "released"
    metadata.write_text(yaml.safe_dump(yaml.safe_load(metadata.read_text()) | {"appVersion": version}))
    release.node.image.binaries[version] = USER_ENVIRONMENT["QUORATE_RELEASED"]
    values = {
        "config": {"quorate.historyHours": 24, "snapCount": 1_000_000},
        "backup": {"enabled": True},
        "metrics": {"serviceMonitor": {"enabled": True}},
    }
    if flags != "--reuse-values":
        # An operator's own /tmp must not collide with the chart's.
        values["extraVolumes"] = [{"name": "tmp", "emptyDir": {}}]
        values["extraVolumeMounts"] = [{"name": "tmp", "mountPath": "/tmp"}]
    (release.directory / "values.yaml").write_text(yaml.safe_dump(values))
    release.install("--values=values.yaml")
    release.create("kept")

    def monitoring():
        found = yaml.safe_load(release.run("kubectl get servicemonitors,prometheusrules,services --output=yaml"))
        return [(it["metadata"]["name"], it["spec"]) for it in found["items"]]

    before, monitoring_before = release.pods(), monitoring()
    release.chart = CHART
    with uninterrupted(release.node):
        release.run(f"helm upgrade zk packaging/helm/quorate {flags}")
        release.settle()
    release.expect("kept")
    assert monitoring() == monitoring_before
    for old, new in zip(before, release.pods(), strict=True):
        assert not new.main["image"].endswith(f":{version}")
        assert (new.security, new.main["env"]) == (old.security, old.main["env"])
        assert [it["mountPath"] for it in new.main["volumeMounts"]].count("/tmp") == 1
    release.follow("Enable alerts")


def test_a_release_that_bootstrapped_implicitly_keeps_its_ensemble(release):
    release.install("--set bootstrap.enabled=false,config.db.autocreate=true")
    release.create("kept")
    release.run("helm upgrade zk packaging/helm/quorate --reset-values")
    release.settle()
    release.expect("kept")
