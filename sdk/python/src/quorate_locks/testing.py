"""A local ensemble for tests, with injectable faults. It runs `quorate dev`, and works without pytest."""

import json
import os
import select
import shutil
import subprocess
import urllib.error
import urllib.request
from typing import Any, Self

from . import _overrun

_LIMIT_S = 120


def find_binary() -> str:
    """Returns QUORATE_BIN, or else the binary of the `quorate-server` wheel, or else the one on PATH."""
    if path := os.environ.get("QUORATE_BIN"):
        return path
    try:
        import quorate_server
    except ImportError:
        if path := shutil.which("quorate"):
            return path
        raise FileNotFoundError("cannot find quorate: install the quorate-server wheel, or set QUORATE_BIN") from None
    return str(quorate_server.find_binary())


class Ensemble:
    """Servers on free ports with temporary data. They end with `close`, or with this process."""

    def __init__(self, servers: int = 3, binary: str | os.PathLike[str] | None = None) -> None:
        command = [os.fspath(binary or find_binary()), "dev", "--servers", str(servers), "--client-port", "0"]
        command += ["--json", "--control", "--exit-with-parent"]
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
        try:
            output = self._process.stdout
            line = output.readline() if output and select.select([output], [], [], _LIMIT_S)[0] else b""
            if not line:
                raise RuntimeError(f"{' '.join(command)} did not start: see its standard error")
            started = json.loads(line)
        except BaseException:
            self.close()
            raise
        self.connect: str = started["connect"]
        """The connect string of all servers."""
        self._control: str = started["control"]

    def link(self) -> Link:
        """Creates a proxy for one client."""
        return Link(self)

    def expire(self, session_id: int) -> None:
        """Ends a session, such as `client.client_id[0]`."""
        self._post(f"/sessions/{session_id}/expire")

    def kill_leader(self) -> int:
        """Kills the leader, which stays down, and returns its server ID."""
        return int(self._post("/leader/kill")["id"])

    def restart(self, server_id: int) -> None:
        self._post(f"/servers/{server_id}/restart")

    def close(self) -> None:
        _overrun.closed_ensembles += 1
        with self._process:
            self._process.terminate()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _post(self, path: str) -> Any:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(urllib.request.Request(self._control + path, method="POST"), timeout=_LIMIT_S) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            raise RuntimeError(f"quorate dev rejected {path}: {error.read().decode()}") from None


class Link:
    """A client's network path to the ensemble. Pass `connect` to the client."""

    def __init__(self, ensemble: Ensemble) -> None:
        created = ensemble._post("/links")
        self.connect: str = created["connect"]
        self._post, self._path = ensemble._post, f"/links/{created['id']}"

    def cut(self) -> None:
        """Closes the connections, and refuses new ones."""
        self._post(f"{self._path}/cut")

    def freeze(self) -> None:
        """Passes no data, and closes nothing."""
        self._post(f"{self._path}/freeze")

    def heal(self) -> None:
        self._post(f"{self._path}/heal")
