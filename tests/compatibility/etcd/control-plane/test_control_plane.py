"""Replaces the three etcd members of a Kubernetes control plane by Quorate, and goes back by a snapshot.

kubeadm writes the members' certificates and flags. Each member runs in its own network namespace. A client creates
objects throughout, and every acknowledged object must keep its resourceVersion at every stage.

Requires root, iproute2, OpenSSL, Go and PyYAML.

  QUORATE_BIN      the server (default: target/debug/quorate)
  KUBERNETES_BIN   a directory with kubeadm, kube-apiserver and kube-controller-manager, as conda-forge's
                   kubernetes-server package has (default: target/kubernetes-server/bin)
"""

import http.client
import json
import os
import shutil
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
import yaml
from control_plane import KUBERNETES, ControlPlane, run, spawn, stop, until

from tests.support.product import QUORATE, USER_ENVIRONMENT, run_isolated

HERE = Path(__file__).resolve().parent
OBJECTS = "/api/v1/namespaces/default/configmaps"


class Node:
    """A host with an etcd member."""

    def __init__(self, work: Path, number: int) -> None:
        self.name, self.ip = f"node{number}", f"10.9.0.{number}"
        self.directory = work / self.name
        self.peer_url = f"https://{self.ip}:2380"
        self.process: subprocess.Popen[bytes] | None = None
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "up", "master", "br0", "type", "veth", "peer", "eth0", "netns", self.name)
        for words in (f"address add {self.ip}/24 dev eth0", "link set eth0 up", "link set lo up"):
            run("ip", "-n", self.name, *words.split())
        shutil.copytree(work / "pki", self.directory / "pki")
        for certificate in ("etcd-server", "etcd-peer"):
            kubeadm(self.directory, self.name, self.ip, "certs", certificate)
        kubeadm(self.directory, self.name, self.ip, "etcd", "local", "--dry-run")
        manifest = yaml.safe_load((self.directory / "dry-run/etcd.yaml").read_text())
        self.flags: list[str] = manifest["spec"]["containers"][0]["command"][1:]

    def start(self, etcd: Path) -> None:
        self.stop()
        self.process = spawn(self.directory / "log", "ip", "netns", "exec", self.name, etcd, *self.flags)

    def stop(self) -> None:
        if self.process:
            stop(self.process)

    def wait_until_ready(self) -> None:
        """Uses the readiness probe of the static pod."""
        probe = "import http.client as h; c = h.HTTPConnection('127.0.0.1', 2381); c.request('GET', '/readyz'); "
        probe += "exit(c.getresponse().status != 200)"
        until(lambda: run("ip", "netns", "exec", self.name, sys.executable, "-c", probe) == "")


def kubeadm(directory: Path, name: str, ip: str, *phase: str) -> None:
    common = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    node = {"localAPIEndpoint": {"advertiseAddress": ip}, "nodeRegistration": {"name": name, "criSocket": "unix:///x"}}
    cluster = {
        "kubernetesVersion": run(KUBERNETES / "kubeadm", "version", "-o", "short").strip(),
        "certificatesDir": str(directory / "pki"),
        "etcd": {"local": {"dataDir": str(directory / "data")}},
    }
    documents = [common | {"kind": "InitConfiguration"} | node, common | {"kind": "ClusterConfiguration"} | cluster]
    (directory / "kubeadm.yaml").write_text(yaml.safe_dump_all(documents))
    env = os.environ | {"KUBEADM_INIT_DRYRUN_DIR": str(directory / "dry-run")}
    run(KUBERNETES / "kubeadm", "init", "phase", *phase, "--config", directory / "kubeadm.yaml", env=env)


def initial_cluster(nodes: list[Node]) -> str:
    return "--initial-cluster=" + ",".join(f"{node.name}={node.peer_url}" for node in nodes)


class BusyControlPlane(ControlPlane):
    """A control plane with a client that keeps creating objects."""

    def __init__(self, work: Path, nodes: list[Node]) -> None:
        servers = ",".join(f"https://{node.ip}:2379" for node in nodes)
        etcd_flags = f"""
            --etcd-servers={servers} --etcd-cafile={work}/pki/etcd/ca.crt --etcd-compaction-interval=20s
            --etcd-certfile={work}/pki/apiserver-etcd-client.crt --etcd-keyfile={work}/pki/apiserver-etcd-client.key"""
        super().__init__(work, etcd_flags)
        self.acknowledged: dict[str, str] = {}
        self.longest_pause_s = 0.0
        self.is_writing = True
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()

    def write(self) -> None:
        last = time.monotonic()
        while self.is_writing:
            try:
                created = self.request("POST", OBJECTS, {"metadata": {"generateName": "object-"}})
            except OSError, http.client.HTTPException:
                created = None
            if created:
                metadata = json.loads(created)["metadata"]
                self.acknowledged[metadata["name"]] = metadata["resourceVersion"]
                self.longest_pause_s = max(self.longest_pause_s, time.monotonic() - last)
                last = time.monotonic()
            time.sleep(0.05)

    def check(self, stage: str) -> None:
        if self.is_writing:
            count = len(self.acknowledged)
            until(lambda: len(self.acknowledged) >= count + 20)
            assert self.controllers.poll() is None, "the controller manager has lost its lease"
            assert until(self.lease_holder) == self.holder
        expected = dict(self.acknowledged)
        items = json.loads(until(lambda: self.request("GET", OBJECTS)))["items"]
        found = {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in items}
        assert expected.items() <= found.items(), f"lost or changed: {expected.items() - found.items()}"
        print(f"{stage}: {len(expected)} objects intact; longest pause {self.longest_pause_s:.1f} s", flush=True)
        self.longest_pause_s = 0.0


def scenario(work: Path, tools: Path) -> None:
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    for words in ("link set lo up", "link add br0 up type bridge", "address add 10.9.0.254/24 dev br0"):
        run("ip", *words.split())
    for certificate in ("etcd-ca", "apiserver-etcd-client"):
        kubeadm(work, "host", "10.9.0.254", "certs", certificate)
    quorate = work / "etcd"
    quorate.symlink_to(QUORATE)
    *nodes, fourth = (Node(work, number) for number in range(1, 5))

    def etcdctl(*words: object) -> str:
        client = work / "pki/apiserver-etcd-client"
        tls = f"--cacert={work}/pki/etcd/ca.crt --cert={client}.crt --key={client}.key --endpoints={nodes[0].ip}:2379"
        return run(tools / "etcdctl", *tls.split(), *words)

    for node in nodes:
        node.flags.append(initial_cluster(nodes))
        node.start(tools / "etcd")
    for node in nodes:
        node.wait_until_ready()
    plane = BusyControlPlane(work, nodes)
    plane.check("etcd")

    for node in nodes:
        node.start(quorate)
    for node in nodes:
        node.wait_until_ready()
    plane.check("replaced by Quorate")

    added = json.loads(etcdctl("member", "add", "x", "--learner", f"--peer-urls={fourth.peer_url}", "-w", "json"))
    member_id = f"{added['member']['ID']:x}"
    fourth.flags += [initial_cluster([*nodes, fourth]), "--initial-cluster-state=existing"]
    fourth.start(quorate)
    until(lambda: etcdctl("member", "promote", member_id))
    fourth.wait_until_ready()
    until(
        lambda: (
            f"started, {fourth.name}, {fourth.peer_url}, https://{fourth.ip}:2379, false" in etcdctl("member", "list")
        )
    )
    plane.check("member added")
    etcdctl("member", "remove", member_id)
    fourth.stop()
    assert fourth.name not in etcdctl("member", "list")
    plane.check("member removed")

    plane.is_writing = False
    plane.writer.join()
    stop(plane.controllers)
    stop(plane.api_server)
    etcdctl("snapshot", "save", work / "snapshot.db")
    for node in nodes:
        node.stop()
    for node in nodes:
        shutil.rmtree(node.directory / "data")
        place = [f"--data-dir={node.directory}/data", f"--name={node.name}", initial_cluster(nodes)]
        place.append(f"--initial-advertise-peer-urls={node.peer_url}")
        run(tools / "etcdutl", "snapshot", "restore", work / "snapshot.db", *place)
        node.start(tools / "etcd")
    plane.start_api_server()
    plane.check("restored into etcd")


@pytest.mark.timeout(3600)
def test_objects_survive_the_replacement_of_etcd(tmp_path_factory: pytest.TempPathFactory) -> None:
    tools = subprocess.check_output([HERE.parent / "install-etcd"], env=USER_ENVIRONMENT, text=True).strip()
    work = tmp_path_factory.mktemp("control-plane")
    print(run_isolated([__file__, work, tools], work / "scenario.log", KUBERNETES_BIN=str(KUBERNETES)))


if __name__ == "__main__":
    try:
        scenario(Path(sys.argv[1]), Path(sys.argv[2]))
    except subprocess.CalledProcessError as error:
        error.add_note(error.stderr)
        raise
