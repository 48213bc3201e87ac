"""The release `zk` in a namespace of its own, and the shell of the operator who runs it."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from kazoo.client import KazooClient

from tests.rehearsals.guides import Section, section
from tests.support.product import ENVIRONMENT, QUORATE, ROOT

from .control_plane import KUBERNETES, TIMEOUT_S, Object, api, is_ready, until, write_kubeconfig
from .node import Node
from .pod import Pod

# A directory or a package. It replaces the path that the manual gives.
CHART = Path(os.environ.get("QUORATE_CHART", ROOT / "packaging/helm/quorate")).resolve()
CHART_IN_MANUAL = re.compile(r"(?<= zk )(packaging/helm/quorate|\S+\.tgz)")
# The guide tells the operator to repeat `kubectl exec` until a new pod runs.
NOT_RUNNING = re.compile(r'container not found|does not have a host assigned|pods "\S+" not found')
INSTALL = section("install.md", "Kubernetes")


def guide(heading: str) -> Section:
    return section("guides/helm.md", heading)


class Release:
    def __init__(self, node: Node, helm: str) -> None:
        self.node, self.namespace, self.directory, self.chart = node, node.namespace, node.directory, CHART
        self.kubeconfig = write_kubeconfig(self.directory / "kubeconfig", "admin", self.namespace)
        self.environment = ENVIRONMENT | {
            "PATH": f"{helm}:{KUBERNETES}:{ENVIRONMENT['PATH']}",
            "HOME": str(self.directory),
            "KUBECONFIG": str(self.kubeconfig),
        }
        self.history: set[str] = set()

    def run(self, command: str, **placeholders: str) -> str:
        """Runs a shell command, which must succeed, and returns its standard output."""
        self.history.add(command)
        for name, value in placeholders.items():
            command = command.replace(name, value)
        print(time.strftime("%T $"), command, flush=True)
        command = CHART_IN_MANUAL.sub(str(self.chart), command)

        def attempt() -> tuple[int, str, str] | None:
            code, _, errors = result = self._shell(command)
            return None if code and command.startswith("kubectl exec") and NOT_RUNNING.search(errors) else result

        code, output, errors = until("the pod runs", attempt)
        assert code == 0, f"exit code {code}: {command}\n{output[-2000:]}\n{errors}"
        return output

    def _shell(self, command: str) -> tuple[int, str, str]:
        words, pipe = ["bash", "-o", "pipefail", "-c", command], subprocess.PIPE
        with subprocess.Popen(
            words, cwd=self.directory, env=self.environment, stdout=pipe, stderr=pipe, text=True, process_group=0
        ) as shell:
            try:
                while not self.node.faults:
                    with suppress(subprocess.TimeoutExpired):
                        output, errors = shell.communicate(timeout=1)
                        return shell.returncode, output, errors
                raise AssertionError("\n".join(self.node.faults))
            finally:
                if shell.poll() is None:
                    os.killpg(shell.pid, signal.SIGKILL)

    def follow(self, heading: str, *containing: str) -> list[str]:
        """Runs a section's code blocks that contain these texts, or all of them. Returns each command's output."""
        return [self.run(it) for it in commands(heading, *containing)]

    def install(self, flags: str = "") -> None:
        self.run(f"{INSTALL.command('helm install')} {flags} --wait --wait-for-jobs")

    def upgrade(self, flags: str = "") -> str:
        return self.run(f"helm upgrade zk packaging/helm/quorate --reuse-values {flags}")

    def get(self, path: str, group: str = "api/v1") -> Object:
        return api(f"/{group}/namespaces/{self.namespace}/{path}")

    def stateful_set(self) -> Object:
        return self.get("statefulsets/zk-quorate", "apis/apps/v1")

    def manifests(self) -> list[Object]:
        """Returns the servers' pods, in the order of their ordinals."""
        return list(self.get("pods?labelSelector=app.kubernetes.io/name=quorate")["items"])

    def uids(self) -> list[str]:
        return [it["metadata"]["uid"] for it in self.manifests()]

    def pods(self) -> list[Pod]:
        """Waits until all pods have started, and returns them."""
        names = [f"zk-quorate-{it}" for it in range(self.stateful_set()["spec"]["replicas"])]
        until("the pods run", lambda: all(it in self.node.pods and self.node.pods[it].is_running for it in names))
        return [self.node.pods[it] for it in names]

    def settle(self) -> None:
        """Waits until every pod is current and ready. Fails if rollouts are switched off."""
        self.run(f"kubectl rollout status statefulset zk-quorate --timeout={TIMEOUT_S}s")
        expected = [True] * self.stateful_set()["spec"]["replicas"]
        until("the pods are ready", lambda: [is_ready(it) for it in self.manifests()] == expected)

    def create_certificate(self) -> None:
        """Creates the Secret `tls` as cert-manager would, and a client's certificate in certs/client.pem."""
        names = [f"zk-quorate-{it}.zk-quorate-headless.{self.namespace}.svc.cluster.local" for it in range(5)]
        self.run(f"{QUORATE} certs init --dir certs {','.join(names)}")
        [pem] = self.directory.glob("certs/zk-quorate-0*")
        self.run(f"kubectl create secret generic tls --from-file=tls.crt={pem},tls.key={pem},ca.crt=certs/ca.pem")

    @contextmanager
    def client(self, ordinal: int = 0) -> Iterator[KazooClient]:
        client = KazooClient(f"{self.pods()[ordinal].container.address}:2181", timeout=30)
        client.start(TIMEOUT_S)
        try:
            yield client
        finally:
            client.stop()
            client.close()

    def create(self, child: str) -> None:
        with self.client() as client:
            client.create(f"/app/{child}", makepath=True)

    def expect(self, *children: str) -> None:
        """Every server has exactly these children of /app, and no marker that would permit a second bootstrap."""
        for ordinal, pod in enumerate(self.pods()):
            with self.client(ordinal) as client:
                client.sync("/")
                found = client.get_children("/app")
            assert set(found) == set(children), f"{pod.name} has {found}"
            assert not (pod.volumes["data"] / "initialize").exists(), f"{pod.name} may bootstrap again"


def commands(heading: str, *containing: str) -> list[str]:
    steps = guide(heading)
    chosen = "".join([steps.block(it) for it in containing] or steps.blocks("sh"))
    return Section(heading, f"```sh\n{chosen}```").commands()
