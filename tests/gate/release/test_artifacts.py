"""The files of the release, and the other ways to install it."""

import gzip
import json
import platform
import re
import shutil
import tomllib

import artifacts
import builds
import pytest
from commands import ROOT

MANIFEST = (ROOT / "Cargo.toml").read_text()
VERSION = tomllib.loads(MANIFEST)["workspace"]["package"]["version"]
IMAGE = "*-image.tar"
# The files that contain the binary, and its directory in each.
DYNAMIC = {f"*-{platform.machine()}-linux.tar.gz": "quorate-*/bin", "*.deb": "usr/bin"}
STATIC = {"quorate_server-*.whl": "*.data/scripts", "quorate-server-*.jar": "io/quorate/server/*", IMAGE: "bin"}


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


@pytest.fixture
def unpack(run, files, tmp_path):
    """A function that extracts the one file that matches a pattern, and returns the directory."""

    def extract(pattern):
        file = artifacts.find(files, pattern)
        directory = tmp_path / file.name
        directory.mkdir()
        if file.suffix == ".deb":
            run("dpkg-deb --extract", file, directory)
        elif file.suffix in (".whl", ".jar"):
            shutil.unpack_archive(file, directory, "zip")
        else:
            run("tar --extract --directory", directory, "--file", file)
        if pattern == IMAGE:
            [layer] = json.loads((directory / "manifest.json").read_text())[0]["Layers"]
            run("tar --extract --directory", directory, "--file", directory / layer)
        return directory

    return extract


def binary_in(unpack, pattern):
    [binary] = unpack(pattern).glob(f"{(DYNAMIC | STATIC)[pattern]}/quorate")
    binary.chmod(0o755)
    return binary


def text_of(directory, pattern):
    [file] = directory.rglob(pattern)
    return gzip.decompress(file.read_bytes()).decode() if file.suffix == ".gz" else file.read_text()


def test_one_build(run, unpack):
    """Every file has an optimized binary of the same commit, although `just release` can rebuild single files."""
    versions = {run.output(binary_in(unpack, pattern), "--version") for pattern in DYNAMIC | STATIC}
    assert len(versions) == 1
    assert re.fullmatch(rf"quorate {re.escape(VERSION)} \(\w+\)", versions.pop())


def test_static_packages(run, files):
    run("packaging/try-image", artifacts.find(files, IMAGE))
    run("packaging/try-embedded", files, VERSION)


def test_name_services(run, unpack):
    for pattern in STATIC:
        run("packaging/try-name-services", binary_in(unpack, pattern))


def test_notices(run, unpack):
    tree = run.output("cargo tree --locked --package quorate-cli --edges normal,no-proc-macro --prefix none")
    crates = [" ".join(it) for it in re.findall(r"^(?!quorate)(\S+) v(\S+)", tree, re.MULTILINE)]
    assert crates
    rust = ["Copyright notices for The Rust Standard Library", "LLVM Exceptions"]
    # The copyright holders of the C code in mimalloc, zstd and ring.
    bundled = ["Microsoft Corporation, Daan Leijen", "Meta Platforms", "the fiat-crypto authors"]
    glibc = ["The GNU C Library is free software", "Version 2.1, February 1999"]
    for pattern in DYNAMIC | STATIC:
        notices = text_of(unpack(pattern), "THIRD-PARTY-LICENSES*")
        expected = crates + rust + bundled + (glibc if pattern in STATIC else ["GNU C Library"])
        assert [it for it in expected if it not in notices] == [], pattern


def test_dockerfile(run, unpack, tmp_path):
    """Runs the build stage's command with the shipped binary. The directory that it copies must match the image."""
    binary, context = binary_in(unpack, IMAGE), tmp_path / "context"
    context.mkdir()
    for path in ROOT.glob("[!.]*"):
        if path.name != "target":
            (context / path.name).symlink_to(path)
    dockerfile = (ROOT / "Dockerfile").read_text().replace("\\\n", "")
    [command] = re.findall(r"^RUN (.*)", dockerfile, re.MULTILINE)
    [copied] = re.findall(r"^COPY --from=build /src/(\S+) /$", dockerfile, re.MULTILINE)
    run("env --chdir", context, "sh", "-c", command, QUORATE_STATIC_BIN=binary)
    for name in ["bin/quorate", "LICENSE", "THIRD-PARTY-LICENSES"]:
        run("cmp", context / copied / name, binary.parents[1] / name)
    assert (context / copied / "tmp").stat().st_mode & 0o7777 == 0o1777


def test_library_contents(unpack):
    for pattern, readme, code in [
        ("quorate_locks-*.whl", "METADATA", "_lock.py"),
        ("quorate_locks-*.tar.gz", "README.md", "_lock.py"),
        ("quorate-locks-go-*.tar.gz", "README.md", "lock.go"),
        (f"quorate-locks-{VERSION}.jar", "README.md", "QuorateLockProvider.class"),
        ("quorate-locks-*-sources.jar", "README.md", "QuorateLockProvider.java"),
        ("*.tgz", "README.md", "statefulset.yaml"),
    ]:
        directory = unpack(pattern)
        assert text_of(directory, "LICENSE") == (ROOT / "LICENSE").read_text(), pattern
        assert re.search("^# ", text_of(directory, readme), re.MULTILINE), pattern
        assert list(directory.rglob(code)), pattern


def test_shipped_libraries(run, files):
    for kind in ["python", "go", "go-git", "java"]:
        run("packaging/try-libraries", kind, files)


def test_shipped_chart(run, files):
    helm, chart = ROOT / run.output("packaging/helm/fetch") / "helm", artifacts.find(files, "*.tgz")
    run(helm, "lint", "--strict", chart)
    # A first installation would render a random bootstrap token.
    render = [helm, "template", "--is-upgrade", "zk"]
    assert run.output(*render, chart) == run.output(*render, "packaging/helm/quorate")


def test_helm_chart(run):
    run.environment["PATH"] = f"{run.output('packaging/helm/fetch')}:{run.environment['PATH']}"
    run("packaging/helm/check")


def test_chart_rehearsal(run, binary, pytestconfig, arguments):
    if pytestconfig.option.release:
        run.environment["QUORATE_CHART"] = str(artifacts.find(artifacts.FILES, "*.tgz"))
    released = builds.released_binary(run, builds.LAST_RELEASE)
    run("python3 -m pytest tests/rehearsals/chart", *arguments, QUORATE_RELEASED=released)


@pytest.mark.alone
def test_examples_from_git(run, commit):
    run("examples/try")


@pytest.mark.alone
def test_install(run, commit, tmp_path):
    """Installs from a git URL and from the packaged crates, which are patched in because no registry has them."""
    shutil.rmtree(builds.TARGET / "package", ignore_errors=True)
    builds.crates(run)
    # Cargo would take the crates of an earlier commit for current, from either source.
    for fingerprint in builds.TARGET.glob("install/debug/build/quorate-*"):
        shutil.rmtree(fingerprint)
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
