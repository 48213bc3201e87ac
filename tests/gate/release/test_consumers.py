"""Real consumers of the server."""

from pathlib import Path

import builds
import pytest
from builds import selected_tests
from commands import ROOT

pytestmark = pytest.mark.usefixtures("binary")
ETCD = ROOT / "tests/compatibility/etcd"


def test_release_compatibility(run):
    run(f"{builds.CARGO_TEST} --test compatibility")


def test_browser(run):
    run("tests/end-to-end/browser/run.py")


def test_kubernetes(run):
    run(ETCD / "kubernetes/run")


def test_kubernetes_election(run):
    run(ETCD / "election/run", "quorate", KUBE_APISERVER=builds.TARGET / "kubernetes-server/bin/kube-apiserver")


def test_envtest(run):
    run(ETCD / "envtest/run")


def test_control_plane(run):
    run("python3 -m pytest -s", ETCD / "control-plane")


def test_etcd_clients(run):
    postgres = max(Path("/usr/lib/postgresql").glob("*/bin"))
    run(ETCD / "clients/run", PATH=f"{run.environment['PATH']}:{postgres}")


@pytest.mark.optimized
@pytest.mark.alone
def test_etcd_tests(run, arguments):
    run(ETCD / "suite/run.py", *arguments)


def test_clickhouse(run):
    run("tests/compatibility/clickhouse/run.py")


def test_lock_layouts(run):
    run("tests/compatibility/locks/run.py --kafka")


def test_zookeeper_versions(run):
    jars = run.output("tests/compatibility/zookeeper_files/fetch-versions")
    selected_tests(run, "--test compatibility -- zookeeper_files::", QUORATE_ZOOKEEPER_JARS=jars)


def test_lock_trials(run):
    selected_tests(run, "--test compatibility -- --test-threads=1 cli::lock_trials::", QUORATE_TRIALS=200)


def test_three_servers(run):
    """Two of three servers are killed in turn. Only a debug build splits even small batches of events."""
    run.environment["QUORATE_BIN"] = str(builds.debug_binary(run))
    selection = "--test compatibility -- interop:: client:: recipes::"
    selected_tests(run, selection, QUORATE_INTEROP_SERVERS=3, QUORATE_INTEROP_KILLS=5)


def test_billing(run, arguments):
    run("python3 -m pytest -v -p no:cacheprovider tests/billing", *arguments, PYTHONPATH=ROOT / "sdk/python/src")


def test_conformance_zookeeper(run, arguments):
    builds.lock_drivers(run)
    run("sdk/conformance/run.py --zookeeper", *builds.released_lock_drivers(run, builds.LAST_RELEASE), *arguments)


@pytest.mark.optimized
@pytest.mark.alone
def test_availability(run, arguments):
    builds.lock_drivers(run)
    run("sdk/conformance/availability.py --plain", *arguments)


@pytest.mark.optimized
@pytest.mark.alone
def test_shedlock(run):
    run("sdk/check shedlock")
