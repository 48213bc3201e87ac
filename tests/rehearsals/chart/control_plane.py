"""Kubernetes' own API server and controller manager, with Quorate as their store."""

import http.client
import json
import os
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

from tests.support.product import QUORATE, ROOT, spawn

KUBERNETES = Path(os.environ.get("KUBERNETES_BIN", ROOT / "target/kubernetes-server/bin"))
# The address of the control plane and the nodes, on the bridge that connects the pods.
ADDRESS = "10.9.0.1"
TIMEOUT_S = 240
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE

Object = dict[str, Any]


class ApiError(ConnectionError):
    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"{status}: {body.decode()}")
        self.status = status


def until[T](what: str, attempt: Callable[[], T | None]) -> T:
    """Returns the first true result. A server that is still starting counts as a false one."""
    deadline, failure = time.monotonic() + TIMEOUT_S, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except OSError as error:
            failure = error
        time.sleep(0.25)
    raise TimeoutError(f"waited {TIMEOUT_S} s until {what}") from failure


def api(path: str, method: str = "GET", body: Object | None = None, user: str | None = None) -> Object:
    kind = "merge-patch+json" if method == "PATCH" else "json"
    headers = {"Authorization": "Bearer admin", "Content-Type": f"application/{kind}"}
    headers |= {"Impersonate-User": user} if user else {}
    with closing(http.client.HTTPSConnection(ADDRESS, 6443, context=UNVERIFIED, timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise ApiError(response.status, response.read())
        return dict(json.load(response))


def watch(path: str, objects: dict[tuple[str, str], Object]) -> None:
    """Keeps `objects` current, by namespace and name, until the API server exits."""
    connection = http.client.HTTPSConnection(ADDRESS, 6443, context=UNVERIFIED)
    query = "watch=true&resourceVersion=0&timeoutSeconds=86400"
    connection.request("GET", f"{path}?{query}", headers={"Authorization": "Bearer admin"})
    try:
        for event in map(json.loads, connection.getresponse()):
            metadata = event["object"]["metadata"]
            if event["type"] == "DELETED":
                del objects[metadata["namespace"], metadata["name"]]
            else:
                objects[metadata["namespace"], metadata["name"]] = event["object"]
    except OSError, http.client.IncompleteRead:
        connection.close()


def is_ready(pod: Object) -> bool:
    return any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", []))


def write_kubeconfig(path: Path, token: str, namespace: str = "default") -> Path:
    server = {"server": f"https://{ADDRESS}:6443", "insecure-skip-tls-verify": True}
    config = {
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": server}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
    }
    path.write_text(json.dumps(config))
    return path


def start(cleanup: ExitStack, work: Path) -> None:
    subprocess.run(["openssl", "genrsa", "-out", work / "key", "2048"], check=True, capture_output=True)
    (work / "tokens").write_text("admin,admin,1,system:masters\nmanager,system:kube-controller-manager,2\n")
    spawn(cleanup, [QUORATE, "etcd", f"--data-dir={work}/store"], work / "store.log")
    # The feature gate passes the WebSocket of `kubectl exec` on to the node, instead of translating it to SPDY.
    flags = f"""--etcd-servers=http://127.0.0.1:2379 --advertise-address={ADDRESS} --cert-dir={work}
        --token-auth-file={work}/tokens --authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/24
        --service-account-key-file={work}/key --service-account-signing-key-file={work}/key
        --service-account-issuer=https://{ADDRESS} --feature-gates=TranslateStreamCloseWebsocketRequests=false"""
    spawn(cleanup, [KUBERNETES / "kube-apiserver", *flags.split()], work / "apiserver.log")
    until("the API server responds", lambda: api("/api/v1/namespaces/default"))
    for kind in ("ServiceMonitor", "PrometheusRule"):
        _define_monitoring_resource(kind)
    flags = f"""--kubeconfig={write_kubeconfig(work / "manager", "manager")} --leader-elect=false --secure-port=0
        --controllers=statefulset,job,endpoint,garbagecollector,pvc-protection,serviceaccount,disruption
        --use-service-account-credentials"""
    spawn(cleanup, [KUBERNETES / "kube-controller-manager", *flags.split()], work / "controllers.log")


def _define_monitoring_resource(kind: str) -> None:
    group, plural = "monitoring.coreos.com", f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema}
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]}
    definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
    api("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "POST", definition)
