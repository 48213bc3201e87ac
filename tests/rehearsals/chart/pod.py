"""The life of one pod on the stand-in node: scheduling, mounts, probes, restarts and termination."""

import base64
import os
import re
import signal
import socket
import time
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from . import volumes
from .container import Container
from .control_plane import UNVERIFIED, ApiError, Object, api

if TYPE_CHECKING:
    from .node import Node

TICK_S = 0.5


class Pod:
    def __init__(self, node: Node, manifest: Object) -> None:
        self.node, self.spec = node, manifest["spec"]
        self.name, self.uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        self.path = f"/api/v1/namespaces/{node.namespace}/pods/{self.name}"
        self.directory = node.directory / f"{self.name}.{self.uid[:8]}"
        [self.main] = self.spec["containers"]
        self.security = node.assigned_ids | self.spec["securityContext"]
        self.volumes: dict[str, Path] = {}
        self.exit_codes: list[int] = []
        self.is_running = False

    def run(self) -> None:
        with ExitStack() as cleanup:
            while self._tick():
                if self.node.is_schedulable and self._find_volumes():
                    binding = {"metadata": {"name": self.name}, "target": {"name": self.node.namespace}}
                    self._update("/binding", "POST", binding)
                    self._create(cleanup)
                    self._supervise()
                    break
        while self._tick():
            pass
        if not self.node.stopped.is_set():
            self._update("", "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def serves(self) -> bool:
        with suppress(OSError), socket.create_connection((self.container.address, 2181), timeout=30) as connection:
            connection.sendall(b"srvr")
            return b"Mode: " in connection.makefile("rb").read()
        return False

    def passes(self, name: str) -> bool:
        probe = self.main[name]["httpGet"]
        [port] = [it["containerPort"] for it in self.main["ports"] if it["name"] == probe["port"]]
        url = f"{probe['scheme'].lower()}://{self.container.address}:{port}{probe['path']}"
        timeout = self.main[name]["timeoutSeconds"]
        with suppress(OSError), urllib.request.urlopen(url, timeout=timeout, context=UNVERIFIED):
            return True
        return False

    def _tick(self) -> bool:
        """Pauses, and returns whether the pod should still run."""
        if self.node.stopped.wait(TICK_S):
            return False
        metadata = self.node.find("pods").get(self.name, {}).get("metadata", {})
        return metadata.get("uid") == self.uid and "deletionTimestamp" not in metadata

    def _update(self, subresource: str, method: str, body: Object) -> None:
        try:
            api(self.path + subresource, method, body)
        except ApiError as error:
            # The pod was deleted or replaced meanwhile.
            if error.status not in (404, 409):
                raise

    def _report(self, phase: str, is_ready: bool) -> None:
        now = time.strftime("%FT%TZ", time.gmtime())
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.container.address, "conditions": [condition]}
        self._update("/status", "PATCH", {"status": status})

    def _find_volumes(self) -> bool:
        for volume in self.spec["volumes"]:
            self.volumes[volume["name"]] = self.directory / volume["name"]
            if source := volume.get("persistentVolumeClaim"):
                claim = self.node.find("persistentvolumeclaims").get(source["claimName"])
                if not claim or "deletionTimestamp" in claim["metadata"]:
                    return False
                self.volumes[volume["name"]] = self.node.directory / "claims" / claim["metadata"]["uid"]
        return all(resource or source.get("optional") for _, source, resource in self._projections())

    def _projections(self) -> list[tuple[Path, Object, Object | None]]:
        return [
            (self.volumes[volume["name"]], volume[field], self.node.find(kind).get(volume[field][name]))
            for field, kind, name in [("configMap", "configmaps", "name"), ("secret", "secrets", "secretName")]
            for volume in self.spec["volumes"]
            if field in volume
        ]

    def _project(self) -> None:
        for projection in self._projections():
            volumes.project(*projection, self.security.get("fsGroup"))

    def _write_hosts(self) -> None:
        own = f"{self.name}.{self.spec.get('subdomain', 'job')}.{self.node.namespace}.svc.cluster.local"
        names = self.node.dns_names() | {own: self.container.address, self.name: self.container.address}
        lines = "".join(f"{address} {name}\n" for name, address in names.items())
        volumes.replace(self.container.root / "etc/hosts", f"127.0.0.1 localhost\n{lines}".encode())

    def _environment(self) -> dict[str, str]:
        values = {"HOSTNAME": self.name}
        for variable in self.main.get("env", []):
            match variable.get("valueFrom"):
                case None:
                    value = re.sub(r"\$\((\w+)\)", lambda it: values.get(it[1], it[0]), variable.get("value", ""))
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    value = self.name
                case {"secretKeyRef": {"name": name, "key": key}}:
                    value = base64.b64decode(self.node.find("secrets")[name]["data"][key]).decode()
                case other:
                    raise NotImplementedError(other)
            values[variable["name"]] = value
        return values

    def _create(self, cleanup: ExitStack) -> None:
        for volume in self.spec["volumes"]:
            directory = self.volumes[volume["name"]]
            directory.mkdir(parents=True, exist_ok=True)
            if "emptyDir" in volume:
                directory.chmod(0o777)
            volumes.apply_fs_group(directory, self.security)
        self.container = Container(cleanup, self.directory, self.node.image)
        process = {
            "hostname": self.name,
            "uid": self.security["runAsUser"],
            "gid": self.security.get("runAsGroup", 0),
            "groups": [self.security["fsGroup"]] if "fsGroup" in self.security else [],
            "environment": self._environment(),
        }
        self.container.configure(self.main, self.volumes, process)
        self._project()
        self._write_hosts()
        self.container.start(self.main["args"])
        self.is_running = True
        self._report("Running", False)

    def _supervise(self) -> None:
        is_server = self.spec["restartPolicy"] == "Always"
        has_started = was_ready = False
        ticks = 0
        while self._tick():
            ticks += 1
            self._write_hosts()
            # As with a kubelet, each pod sees a changed ConfigMap late, and at a different time.
            if ticks % (5 + ord(self.name[-1]) % 5) == 0:
                self._project()
            if (code := self.container.process.poll()) is not None:
                self.exit_codes.append(code)
                assert not is_server, f"exit code {code}: {self.container.log.read_text()[-2000:]}"
                if code == 0:
                    break
                self.container.start(self.main["args"])
            elif is_server and ticks % 2:
                has_started = has_started or self.passes("startupProbe")
                is_ready = has_started and self.passes("readinessProbe")
                if is_ready and not self.serves():
                    assert not self.passes("readinessProbe"), "the pod is ready, but does not serve clients"
                if is_ready != was_ready:
                    self._report("Running", was_ready := is_ready)
        if not self.node.stopped.is_set():
            if is_server:
                self._terminate()
            self._report("Succeeded", False)
        self.is_running = False

    def _terminate(self) -> None:
        deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        self.container.execute(self.main["lifecycle"]["preStop"]["exec"]["command"])
        os.kill(self.container.pid(), signal.SIGTERM)
        code = self.container.process.wait(deadline - time.monotonic())
        assert code == 0, f"exit code {code} after SIGTERM"
