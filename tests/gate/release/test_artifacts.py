"""The files of the release, and the other ways to install it."""

import json
import platform
import re
import shutil
import tarfile
import tomllib
import zipfile

import artifacts
import builds
import pytest
from commands import ROOT

MANIFEST = (ROOT / "Cargo.toml").read_text()
VERSION = tomllib.loads(MANIFEST)["workspace"]["package"]["version"]


@pytest.fixture
def files(run, pytestconfig):
    if pytestconfig.option.release:
        return artifacts.FILES
    directory = builds.TARGET / "packages"
    run("packaging/release", QUORATE_RELEASE_FILES=directory)
    return directory


@pytest.fixture
def commit(run):
    """For the suites that build the last commit instead of the working tree."""
    changes = run.output("git status --porcelain --", *(f":!{it}" for it in artifacts.NOT_SHIPPED))
    assert changes == "", "this suite builds the last commit: commit your changes first"
    return run.output("git rev-parse HEAD")


def test_one_build(run, files, tmp_path):
    """Every file has an optimized binary of the same commit, although `just release` can rebuild single files."""
    run("tar --extract --directory", tmp_path, "--file", artifacts.find(files, f"*-{platform.machine()}-linux.tar.gz"))
    run("dpkg-deb --extract", artifacts.find(files, "*.deb"), tmp_path / "deb")
    for kind in ["whl", "jar"]:
        with zipfile.ZipFile(artifacts.find(files, f"*.{kind}")) as archive:
            archive.extractall(tmp_path / kind)
    with tarfile.open(artifacts.find(files, "*-image.tar")) as image:
        [layer] = json.load(image.extractfile("./manifest.json"))[0]["Layers"]
        with tarfile.open(fileobj=image.extractfile(f"./{layer}")) as root:
            root.extract("bin/quorate", tmp_path / "image")
    versions = set()
    for pattern in ["quorate-*/bin", "deb/usr/bin", "whl/*.data/scripts", "jar/io/quorate/server/*", "image/bin"]:
        [binary] = tmp_path.glob(f"{pattern}/quorate")
        binary.chmod(0o755)
        versions.add(run.output(binary, "--version"))
    assert len(versions) == 1
    assert re.fullmatch(rf"quorate {re.escape(VERSION)} \(\w+\)", versions.pop())


def test_debian_package(run, binary, pytestconfig):
    run("packaging/try-package", artifacts.find(artifacts.FILES, "*.deb") if pytestconfig.option.release else binary)


def test_static_packages(run, files):
    run("packaging/try-image", artifacts.find(files, "*-image.tar"))
    run("packaging/try-embedded", files, VERSION)


def test_helm_chart(run, binary):
    run.environment["PATH"] = f"{run.output('packaging/helm/fetch')}:{run.environment['PATH']}"
    run("packaging/helm/check")
    run("packaging/helm/play", binary)
    run("packaging/helm/rollout")


@pytest.mark.alone
def test_examples_from_git(run, commit):
    run("examples/try")


@pytest.mark.alone
def test_install(run, commit, tmp_path):
    """Installs from a git URL and from the packaged crates, which are patched in because no registry has them."""
    shutil.rmtree(builds.TARGET / "package", ignore_errors=True)
    builds.crates(run)
    # A package has no profiles. With those of the workspace, both installations share their compiled dependencies.
    settings = [MANIFEST[MANIFEST.index("\n[profile.") :], "[patch.crates-io]"]
    for package in builds.TARGET.glob("package/*.crate"):
        run("tar --extract --directory", tmp_path, "--file", package)
        if (name := package.stem.removesuffix(f"-{VERSION}")) != "quorate-cli":
            settings.append(f'{name} = {{ path = "{tmp_path / package.stem}" }}')
    config, cli = tmp_path / "packages.toml", tmp_path / f"quorate-cli-{VERSION}"
    config.write_text("\n".join(settings))
    # The packaged lock file expects Quorate's crates in the registry. All other versions stay locked.
    run("cargo update --workspace --config", config, "--manifest-path", cli / "Cargo.toml")
    for root, source in {
        tmp_path / "from-packages": ["--config", config, "--path", cli],
        tmp_path / "from-git": ["--git", ROOT.as_uri(), "--rev", commit, "quorate-cli"],
    }.items():
        run("cargo install --locked --debug --target-dir", builds.TARGET / "install", "--root", root, *source)
        assert f"({commit[:10]}" in run.output(root / "bin/quorate", "--version")
        run(".ci/smoke", root / "bin/quorate")
