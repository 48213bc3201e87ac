"""Starts a Kubernetes control plane on loopback. Use it under `run_isolated`, which ends its processes."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml

from tests.support.product import ROOT

KUBERNETES = Path(os.environ.get("KUBERNETES_BIN", ROOT / "target/kubernetes-server/bin"))
CONTROLLER_LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"
TIMEOUT_S = 180


def run(*words: object, env: dict[str, str] | None = None) -> str:
    command = [str(word) for word in words]
    return subprocess.run(command, check=True, capture_output=True, text=True, timeout=TIMEOUT_S, env=env).stdout


def spawn(log: Path, *words: object) -> subprocess.Popen[bytes]:
    with log.open("ab") as output:
        return subprocess.Popen([str(word) for word in words], stdout=output, stderr=output)


def stop(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


def until(attempt: Callable[[], Any], timeout_s: int = TIMEOUT_S) -> Any:
    """Repeats an attempt until it returns something true."""
    deadline, failure = time.monotonic() + timeout_s, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except (OSError, http.client.HTTPException, subprocess.CalledProcessError) as error:
            failure = getattr(error, "stderr", error)
        time.sleep(0.2)
    raise TimeoutError(f"still failing after {timeout_s} s: {failure}")


class ControlPlane:
    """An API server and a controller manager that holds its Lease."""

    def __init__(self, work: Path, etcd_flags: str) -> None:
        self.work, self.etcd_flags, self.token = work, etcd_flags, secrets.token_hex(16)
        run("openssl", "genrsa", "-out", work / "sa.key", 2048)
        run("openssl", "rsa", "-in", work / "sa.key", "-pubout", "-out", work / "sa.pub")
        (work / "tokens").write_text(f"{self.token},tester,1,system:masters\n")
        self.api_server = self.start_api_server()
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "clusters": [
                {"name": "test", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": True}}
            ],
        }
        (work / "kubeconfig").write_text(yaml.safe_dump(config))
        flags = f"--kubeconfig={work}/kubeconfig --secure-port=0 --controllers=namespace,garbagecollector"
        self.controllers = spawn(work / "controllers.log", KUBERNETES / "kube-controller-manager", *flags.split())
        self.holder = until(self.lease_holder)

    def start_api_server(self) -> subprocess.Popen[bytes]:
        work = self.work
        flags = f"""{self.etcd_flags}
            --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir={work}
            --token-auth-file={work}/tokens --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer=test
            --service-account-key-file={work}/sa.pub --service-account-signing-key-file={work}/sa.key"""
        process = spawn(work / "apiserver.log", KUBERNETES / "kube-apiserver", *flags.split())
        until(lambda: self.request("GET", "/readyz") and self.request("GET", "/api/v1/namespaces/default"))
        return process

    def connect(self) -> http.client.HTTPSConnection:
        context = ssl.create_default_context(cafile=self.work / "apiserver.crt")
        return http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=30)

    def send(
        self, method: str, path: str, body: object = None, connection: http.client.HTTPSConnection | None = None
    ) -> tuple[int, bytes]:
        """Returns the status and the body of the API server's response. Uses a new connection by default."""
        connection = connection or self.connect()
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response.status, response.read()

    def request(self, method: str, path: str, body: object = None) -> bytes | None:
        """Returns the body of a successful response, or None."""
        status, response = self.send(method, path, body)
        return response if status < 300 else None

    def lease_holder(self) -> str | None:
        lease = self.request("GET", CONTROLLER_LEASE)
        return json.loads(lease)["spec"]["holderIdentity"] if lease else None
