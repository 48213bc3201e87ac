"""A stand-in for the scheduler, a kubelet, a volume provisioner and the cluster's DNS, for one namespace."""

import threading
import traceback
from contextlib import ExitStack
from pathlib import Path

from . import exec_server
from .container import Container, Image
from .control_plane import ADDRESS, Object, api, watch
from .pod import Pod

Cache = dict[str, dict[tuple[str, str], Object]]


def watch_cluster() -> Cache:
    cache: Cache = {it: {} for it in ("pods", "persistentvolumeclaims", "configmaps", "secrets", "endpoints")}
    for kind, objects in cache.items():
        threading.Thread(target=watch, args=(f"/api/v1/{kind}", objects), daemon=True).start()
    return cache


class Node:
    def __init__(self, namespace: str, directory: Path, cache: Cache, image: Image) -> None:
        self.namespace, self.directory, self.cache, self.image = namespace, directory, cache, image
        # The latest pod of each name.
        self.pods: dict[str, Pod] = {}
        # For a pod that names no user or group, as on OpenShift.
        self.assigned_ids: dict[str, int] = {}
        self.is_schedulable = True
        # Servers that crashed, did not shut down cleanly, or were ready without serving. Each fails the test.
        self.faults: list[str] = []
        self.stopped = threading.Event()

    def start(self, cleanup: ExitStack, certificate: Path) -> None:
        port = exec_server.start(cleanup, certificate, self._container)
        status = {
            "addresses": [{"type": "InternalIP", "address": ADDRESS}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }
        api("/api/v1/nodes", "POST", {"metadata": {"name": self.namespace}, "status": status})
        thread = threading.Thread(target=self._admit_pods)
        thread.start()
        cleanup.callback(thread.join)
        cleanup.callback(self.stopped.set)

    def find(self, kind: str) -> dict[str, Object]:
        return {name: it for (namespace, name), it in self.cache[kind].copy().items() if namespace == self.namespace}

    def endpoints(self, service: str) -> list[Object]:
        subsets = self.find("endpoints").get(service, {}).get("subsets", [])
        return [address for it in subsets for address in it.get("addresses", [])]

    def dns_names(self) -> dict[str, str]:
        return {
            f"{it['hostname']}.{service}.{self.namespace}.svc.cluster.local": it["ip"]
            for service in self.find("endpoints")
            for it in self.endpoints(service)
            if "hostname" in it
        }

    def _container(self, name: str) -> Container | None:
        return pod.container if (pod := self.pods.get(name)) and pod.is_running else None

    def _admit_pods(self) -> None:
        threads = []
        while not self.stopped.wait(0.1):
            for name, manifest in self.find("pods").items():
                if name not in self.pods or self.pods[name].uid != manifest["metadata"]["uid"]:
                    self.pods[name] = Pod(self, manifest)
                    threads.append(threading.Thread(target=self._run, args=(self.pods[name],)))
                    threads[-1].start()
        for thread in threads:
            thread.join()

    def _run(self, pod: Pod) -> None:
        try:
            pod.run()
        except Exception:
            self.faults.append(f"{pod.directory}: {traceback.format_exc()}")
            raise
