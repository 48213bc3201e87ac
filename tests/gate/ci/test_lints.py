"""Linters, type checkers and API checks."""

import re

import builds
import pytest
from commands import ROOT

pytestmark = pytest.mark.background


def scripts(run, extensions, interpreter):
    """Returns the tracked files that have one of the extensions, or whose first line names the interpreter."""
    found = []
    for name in run.output("git ls-files -z").split("\0"):
        if (ROOT / name).is_file():
            with open(ROOT / name, errors="replace") as file:
                if name.endswith(extensions) or re.match(f"#!.*[/ ]{interpreter}", file.readline(100)):
                    found.append(name)
    assert found
    return found


def test_format(run):
    run(".ci/check format")


def test_scripts(run):
    run("shellcheck", *scripts(run, (".sh", ".bash"), "(ba|da|k)?sh( |$)"))
    # The examples in Markdown are formatted, too.
    python = scripts(run, (".py", ".pyi", ".md"), "python")
    run("ruff check --no-cache", *python)
    run("ruff format --no-cache --check", *python)
    mypy = "mypy --strict --cache-dir target/mypy"
    run(f"{mypy} packaging/embed packaging/python/quorate_server tests/bench/startup/run.py")
    run(f"{mypy} --exclude /test_ --exclude selftest tests/gate")
    run(f"{mypy} --explicit-package-bases tests/support/fixtures.py tests/support/product.py")
    run(f"{mypy} --explicit-package-bases tests/rehearsals/hosts/conftest.py")
    run(f"{mypy} --explicit-package-bases tests/rehearsals/jobs/conftest.py")
    run(f"{mypy} --explicit-package-bases tests/bench/report/__main__.py")
    jars = ["curator-client", "curator-framework", "curator-recipes", "zookeeper", "zookeeper-jute"]
    run(
        # The jars' manifests name other jars that need not exist.
        "javac -Xlint:all,-path -Werror -d target/java-lint -cp",
        ":".join(f"/usr/share/java/{it}.jar" for it in jars),
        *ROOT.glob("packaging/maven/example/src/main/java/*.java"),
    )
    for module in ["tests/crash/linearizability", "tests/bench/free_lock"]:
        assert run.output("gofmt -l", module) == "", "run gofmt on these files"
        run(f"go vet -C {module} ./...")
    assert run.output("gofmt -l tests/rehearsals/jobs") == "", "run gofmt on these files"
    run("go test -C tests/crash/linearizability ./...")


def test_workflows(run):
    run("target/actionlint/bin/actionlint")


def test_gate(run):
    run("python3 -m pytest tests/gate/selftest.py")
    run("python3 -m pytest -p no:cacheprovider tests/bench/report")


def test_clippy(run):
    run(".ci/check clippy", CARGO_TARGET_DIR=builds.LINTS)


def test_rustdoc(run):
    """The release check documents the internal crates too."""
    builds.rustdoc(run, *(f"--package=quorate-{it}" for it in ["client", "recipes", "testing", "features"]))


def test_model_lints(run):
    model = "--manifest-path tests/simulation/model/Cargo.toml"
    run(f"cargo fmt {model} --check")
    run(f"cargo clippy {model} --locked --target-dir target/model --all-targets -- -D warnings")


def test_dependencies(run):
    run(".ci/check dependencies")


def test_crates(run):
    builds.crates(run)


def test_mutation_patches(run):
    run("tests/mutation/plant")


def test_billing_lints(run):
    for part in ["quotes", "python", "go", "java"]:
        run("tests/billing/check", part)
