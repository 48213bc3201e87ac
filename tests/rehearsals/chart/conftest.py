"""One control plane for the session, and a namespace with a node for each release."""

import itertools
import os
import subprocess
import tomllib
from contextlib import ExitStack

import pytest

from tests.support.product import QUORATE, ROOT, USER_ENVIRONMENT

from . import control_plane
from .container import Image, isolate_network
from .control_plane import KUBERNETES, api, until
from .node import Node, watch_cluster
from .release import Release

NAMESPACES = (f"test-{it}" for it in itertools.count())


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    """Returns a function that prepares a release's namespace."""
    assert (KUBERNETES / "kubectl").exists(), f"{KUBERNETES} has no kubectl: run .ci/setup --full"
    helm = subprocess.check_output([ROOT / "packaging/helm/fetch"], env=USER_ENVIRONMENT, text=True).strip()
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    os.umask(0o022)
    image = Image(tmp_path_factory.mktemp("image"), {version: QUORATE})
    work = tmp_path_factory.mktemp("control-plane")

    def prepare(cleanup, directory):
        name = next(NAMESPACES)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api("/api/v1/namespaces", "POST", {"metadata": {"name": name, "labels": labels}})
        until("the controllers run", lambda: api(f"/api/v1/namespaces/{name}/serviceaccounts/default"))
        node = Node(name, directory / name, cache, image)
        node.directory.mkdir()
        cleanup.callback(lambda: node.faults and pytest.fail("\n".join(node.faults)))
        node.start(cleanup, work / "apiserver.crt")
        return Release(node, helm)

    isolate_network()
    with ExitStack() as stack:
        control_plane.start(stack, work)
        cache = watch_cluster()
        yield prepare


@pytest.fixture
def release(cluster, tmp_path, cleanup):
    return cluster(cleanup, tmp_path)
