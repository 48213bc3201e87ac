"""The Debian package and the operator's guides, on hosts with systemd and real users."""

import artifacts
import builds
import pytest
from commands import ROOT


def package(run, sources, binary, directory):
    variables = {"QUORATE_BIN": binary, "QUORATE_RELEASE_FILES": directory, "DPKG_DEB_COMPRESSOR_TYPE": "gzip"}
    run(sources / "packaging/release", "deb", **variables)
    [file] = directory.glob("*.deb")
    return file


@pytest.fixture
def deb(run, binary, pytestconfig, tmp_path):
    if pytestconfig.option.release:
        return artifacts.find(artifacts.FILES, "*.deb")
    return package(run, ROOT, binary, tmp_path / "current")


def test_hosts(run, deb, arguments, tmp_path):
    builds.extract(run, builds.LAST_RELEASE, tmp_path / "sources")
    binary = builds.released_binary(run, builds.LAST_RELEASE)
    released = package(run, tmp_path / "sources", binary, tmp_path / "released")
    run("python3 -m pytest tests/rehearsals/hosts", *arguments, QUORATE_DEB=deb, QUORATE_RELEASED_DEB=released)
