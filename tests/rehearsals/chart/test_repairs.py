"""The guide's backups and repairs, one after another on one release, with TLS on the admin and metrics ports."""

import http.client
import random
import re
import ssl
import time
import urllib.parse
import urllib.request

from tests.rehearsals.guides import DOCS, Section
from tests.support.product import QUORATE

from .control_plane import TIMEOUT_S, UNVERIFIED, api, until
from .release import commands, guide
from .workload import uninterrupted

KEPT = 2
# The other files run these sections whole.
ELSEWHERE = ["Install on OpenShift", "Use the chart as a dependency", "Enable alerts", "A claim for each pod"]


def set_aside_in(pod):
    return list(pod.volumes["data"].glob("set-aside-*/identity"))


def back_up(release):
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = f"/api/v1/namespaces/{release.namespace}/persistentvolumeclaims"
    api(claims, "POST", {"metadata": {"name": "zk-backups"}, "spec": claim})
    release.follow("One shared claim")
    pod = release.pods()[0]

    def backups():
        return set(pod.volumes["backups"].glob("quorate-*-1-*.tar"))

    first = until("there is a backup", backups)
    until("an old backup is deleted", lambda: first - backups())
    assert len(backups()) <= KEPT + 1
    with urllib.request.urlopen(f"https://{pod.container.address}:7000/metrics", context=UNVERIFIED) as page:
        newest = re.search(r"^quorate_backup_last_success_seconds (\d+)", page.read().decode(), re.MULTILINE)
    assert time.time() - int(newest[1]) < TIMEOUT_S / 2
    release.follow("A copy outside the cluster")
    release.run(f"{QUORATE} snapshot verify backup.tar")
    # From here on, new backups must not replace those that the test restores.
    release.upgrade("--set backup.intervalSeconds=3600")
    release.settle()


def restore(release, is_uploaded):
    heading = "Restore a backup"
    release.create("discarded")
    release.follow(heading, "delete pod")
    pods = release.pods()
    until("the pods are alive", lambda: all(it.passes("startupProbe") and it.passes("livenessProbe") for it in pods))
    assert not any(it.passes("readinessProbe") or it.serves() for it in pods)
    listing, *steps = commands(heading, "snapshot list", "restore BACKUP")
    if is_uploaded:
        steps[-1:] = commands(heading, "< backup.tar")
    backup = release.run(listing).split(": ")[0]
    for command in steps:
        release.run(command, BACKUP=backup)
    release.follow(heading, "quorate health")
    release.settle()
    release.expect("saved")
    assert all(map(set_aside_in, release.pods()))


def undo(release):
    listing, command = commands("Undo a mistake", "quorate undo")
    release.run(command, ZXID=re.search(r"0x[0-9a-f]+", release.run(listing))[0])


def log_in(release):
    forward, print_key = commands("Log in to the console")
    # The node cannot forward ports, so the browser connects to the pod.
    pod, port = re.fullmatch(r"kubectl port-forward (\S+) (\d+) &", forward).groups()
    release.history.add(forward)
    browser = ssl.create_default_context(cafile=release.directory / "certs/ca.pem")
    browser.check_hostname = False
    browser.load_cert_chain(release.directory / "certs/client.pem")
    connection = http.client.HTTPSConnection(release.node.pods[pod].container.address, int(port), context=browser)
    form = urllib.parse.urlencode({"user": "", "password": release.run(print_key)})
    connection.request("POST", "/console/login", form)
    response = connection.getresponse()
    assert response.status == http.client.SEE_OTHER, response.read()
    assert "Secure" in response.headers["Set-Cookie"]


def replace_members(release):
    # Unlike the guide's pod 2, pod 0 has ready pods above it, so the chart could hold rollouts.
    for ordinal in (2, 0):
        pod = release.pods()[ordinal]
        before = len(set_aside_in(pod))
        (pod.volumes["data"] / "identity").write_text("corrupt")
        for command in commands("Replace a member", "set-aside"):
            release.run(command.replace("zk-quorate-2", pod.name).replace("[2]", f"[{ordinal}]"))
        assert len(set_aside_in(pod)) == before + 1
    uids = set(release.uids())
    release.run("kubectl rollout restart statefulset zk-quorate")
    release.settle()
    assert uids.isdisjoint(release.uids())
    lost = release.pods()[2].volumes["data"]
    release.follow("Replace a member", "delete pvc")
    assert release.pods()[2].volumes["data"] != lost


def recover(release):
    for pod in ("zk-quorate-0", "zk-quorate-2"):
        release.run(guide("Replace a member").command("delete pvc").replace("zk-quorate-2", pod))
    release.run("kubectl delete pod zk-quorate-0 zk-quorate-2")
    release.pods()
    release.follow("Recover from quorum loss")
    release.settle()


def test_the_procedures_work_in_sequence(release):
    release.create_certificate()
    tls = "tls.secretName=tls,tls.admin=true,tls.adminClientAuth=true,tls.metrics=true"
    release.install(f"--set {tls},backup.intervalSeconds=2,backup.kept={KEPT}")
    release.create("saved")
    with uninterrupted(release.node):
        release.follow("Undo a mistake", "historyHours")
        assert "quorate.historyHours=24" in str(release.pods()[0].main["env"])
        back_up(release)
    restore(release, is_uploaded=False)
    restore(release, is_uploaded=True)

    # Neither an upgrade nor a restart restores again.
    release.create("later")
    release.upgrade()
    release.run("kubectl delete pod zk-quorate-0 zk-quorate-1 zk-quorate-2")
    release.settle()
    release.expect("saved", "later")

    with release.client() as client:
        client.delete("/app/later")
    undo(release)
    release.expect("saved", "later")
    log_in(release)
    release.follow("Delete data that was set aside")
    assert not set_aside_in(release.pods()[0])
    with uninterrupted(release.node):
        replace_members(release)
    release.expect("saved", "later")
    recover(release)
    release.expect("saved", "later")

    documented = set(Section("guide", (DOCS / "guides/helm.md").read_text()).commands())
    documented |= set(re.findall(r"^kubectl .*", (DOCS / "reference/cli.md").read_text(), re.MULTILINE))
    assert not documented - release.history - {it for heading in ELSEWHERE for it in commands(heading)}


def test_undo_restores_more_than_fits_in_the_pod_twice(release):
    def value(number):
        return random.Random(number).randbytes(500_000)

    count = 440
    memory = "resources.requests.memory=384Mi,resources.limits.memory=384Mi"
    # The default capacity is less than half of the memory limit.
    release.install(f"--set replicas=1,{memory},config.quorate.capacityBytes={240 << 20}")
    release.follow("Undo a mistake", "historyHours")
    with release.client() as client:
        for number in range(count):
            client.create(f"/app/{number}", value(number), makepath=True)
        deletion = client.transaction()
        for number in range(count):
            deletion.delete(f"/app/{number}")
        assert deletion.commit() == [True] * count
    undo(release)
    with release.client() as client:
        assert not [it for it in range(count) if client.get(f"/app/{it}")[0] != value(it)]
