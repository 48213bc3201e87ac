"""Tests the three commands themselves, in a temporary repository with mock suites and a mock release."""

import fcntl
import os
import platform
import re
import shutil
import signal
import subprocess
import tomllib

import pytest
import yaml
from commands import ROOT

GATE = ROOT / "tests/gate"
SUITES = """
import pytest

def test_first(run, binary): run("tests/mock first")
def test_second(run): run("tests/mock second")
@pytest.mark.background
def test_computing(run): run("tests/mock computing")
"""
ALONE = '@pytest.mark.alone\ndef test_measuring(run): run("tests/mock measuring")\n'
ALL = "computing first measuring second"
RELEASE = f"""
name=quorate-1-{platform.machine()}-linux
mkdir -p target/release-files target/$name/bin
printf '#!/bin/sh\\necho "quorate 1 (%s)"' "$(git rev-parse --short=10 HEAD)$DIRTY" >target/$name/bin/quorate
cd target/release-files && tar -C .. -czf $name.tar.gz $name && sha256sum quorate* >SHA256SUMS
"""
COMMIT = "git add -A && git -c user.name=test -c user.email=test@localhost commit -qm change"


class Repository:
    def __init__(self, root):
        self.root = root
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(root / "target")}
        shutil.copytree(ROOT / ".ci", root / ".ci")
        shutil.copytree(GATE, root / "tests/gate", ignore=shutil.ignore_patterns("test_*", "__pycache__"))
        (root / "tests/gate/ci/test_part.py").write_text(SUITES)
        (root / "tests/gate/release/test_other_part.py").write_text(SUITES + ALONE)
        (root / ".gitignore").write_text("target\n__pycache__\n")
        for name in [".ci/setup", "source", "rust-toolchain.toml", "tests/failed-seeds.txt", "tests/mutation/plant"]:
            self.script(name, "")
        for name in ["cargo", "rustup"]:
            self.script(f"target/ci-python/bin/{name}", "")
        self.script("packaging/release", RELEASE)
        # The variable with the mock's name holds its commands.
        self.script("tests/mock", 'echo $1 >>target/ran; eval "${!1}"')
        for name in ["sim", "proof"]:
            self.script(f"target/proof/quorate-{name}", 'exec tests/mock "${1//-/_}"')
        self.check(f"git init -q && {COMMIT}", passes=True, ran="")

    def script(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/bash\n{text}\n")
        path.chmod(0o755)

    def start(self, command):
        return subprocess.Popen(["bash", "-c", command], cwd=self.root, env=self.environment)

    def check(self, command, passes, ran):
        (self.root / "target/ran").write_text("")
        assert (self.start(command).wait() == 0) == passes
        assert " ".join(sorted((self.root / "target/ran").read_text().split())) == ran


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


@pytest.mark.parametrize("failing", ["first", "computing"])
def test_a_failed_suite_fails_ci_without_stopping_the_others(repository, failing):
    repository.check(f"{failing}=false .ci/run", passes=False, ran="computing first second")


def test_parts_and_suites_run_alone_whatever_the_shell_exports(repository):
    repository.check("PYTEST_ADDOPTS='-k first' .ci/run part", passes=True, ran="computing first second")
    repository.check("QUORATE_SEED=7 second='test -z $QUORATE_SEED' .ci/run second", passes=True, ran="second")
    repository.check(".ci/run second typo", passes=False, ran="")


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGALRM], ids=["terminated", "timed-out"])
def test_a_stopped_suite_leaves_no_process(repository, stop):
    os.mkfifo(repository.root / "target/started")
    hang = "exec 9>target/lock; flock 9; sleep infinity & echo $PPID >target/started; wait"
    process = repository.start(f"second='{hang}' exec .ci/run")
    runner = int((repository.root / "target/started").read_text())
    os.kill(process.pid if stop == signal.SIGTERM else runner, stop)
    assert process.wait() != 0
    with open(repository.root / "target/lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)


@pytest.mark.parametrize("failing", ["first", "computing", "measuring"])
def test_the_release_check_repeats_only_what_has_failed(repository, failing):
    repository.check(f"{failing}=false .ci/release-check", passes=False, ran=ALL)
    repository.check(".ci/release-check", passes=True, ran=failing)


def test_passes_last_as_long_as_the_checksums(repository):
    uses_archive = "cmp $QUORATE_BIN target/quorate-1-*/bin/quorate"
    repository.check(f"first='{uses_archive}' .ci/release-check", passes=True, ran=ALL)
    repository.check(f"touch README.md tests/new && {COMMIT} && .ci/release-check", passes=True, ran="")
    repository.check("second=false .ci/release-check second", passes=False, ran="second")
    repository.check(".ci/release-check", passes=True, ran="second")
    repository.check("packaging/release && .ci/release-check", passes=True, ran=ALL)


@pytest.mark.parametrize(
    "change", ["echo >>source", "echo | tee -a target/release-files/quorate*", "DIRTY=-dirty packaging/release"]
)
def test_the_release_check_refuses_stale_or_damaged_files(repository, change):
    repository.check(f"packaging/release; {change}; .ci/release-check", passes=False, ran="")


def test_a_suite_does_not_count_if_the_sources_change_while_it_runs(repository):
    repository.check("first='echo >>source' .ci/release-check first", passes=False, ran="first")
    repository.check("git checkout source && .ci/release-check", passes=True, ran=ALL)


@pytest.mark.parametrize(
    ("state", "status", "passes"), [("", 0, True), ("", 3, False), ("open", 3, True), ("open", 1, False)]
)
def test_only_a_listed_late_seed_may_fail_in_a_release(repository, state, status, passes):
    shutil.copy(GATE / "release/test_fault_tolerance.py", repository.root / "tests/gate/release")
    repository.script("tests/failed-seeds.txt", f"gray 5 {state}")
    repository.check(f"{COMMIT} && gray='exit {status}' .ci/release-check known-seeds", passes, ran="gray")


def test_a_finding_blocks_a_release_even_if_its_replay_would_pass(repository):
    shutil.copy(GATE / "release/test_fault_tolerance.py", repository.root / "tests/gate/release")
    repository.check("crash_points=false .ci/search power-cuts", passes=False, ran="crash_points")
    repository.check(f"{COMMIT} && .ci/release-check known-seeds", passes=False, ran="")
    fix = "sed -i 's/ unfixed//' tests/failed-seeds.txt"
    repository.check(f"{fix} && .ci/release-check known-seeds", passes=True, ran="crash_points")


def test_a_crash_blocks_a_release_even_after_a_late_seed(repository):
    crash = "echo gray 7 open >>tests/failed-seeds.txt; exit 134"
    repository.check(f"gray='{crash}' .ci/search gray-simulation", passes=False, ran="gray")
    repository.check("grep unfixed tests/failed-seeds.txt", passes=True, ran="")


def test_an_inconclusive_search_blocks_nothing(repository):
    repository.check("run='exit 4' .ci/search --minutes 1e-9 simulation && git diff --quiet", passes=True, ran="run")


def test_a_retry_does_not_erase_a_failure_with_real_processes(repository):
    shutil.copy(GATE / "release/test_fault_tolerance.py", repository.root / "tests/gate/release")
    repository.script("target/ci-python/bin/go", "")
    repository.script("target/linearizability/check", "exec tests/mock check")
    repository.check("check=false .ci/release-check linearizability", passes=False, ran="check")
    repository.check(".ci/release-check linearizability known-seeds", passes=False, ran="check check")
    repository.check("grep 'linearizability 1 unfixed' tests/failed-seeds.txt", passes=True, ran="")


def test_the_release_check_does_not_overlook_a_seed_that_is_added_meanwhile(repository):
    repository.check("measuring='echo run 9 >>tests/failed-seeds.txt' .ci/release-check", passes=False, ran=ALL)


def test_searches_add_up_until_the_code_changes(repository):
    search = ".ci/search --minutes 1e-9 simulation gray-simulation"
    repository.check(search, passes=True, ran="run")
    repository.check(f"touch README.md && {COMMIT} && {search}", passes=True, ran="gray")
    repository.check(".ci/search bit-flips && .ci/search bit-flips", passes=True, ran="bit_flips")
    repository.check(f"echo >>source && {COMMIT} && .ci/search bit-flips", passes=True, ran="bit_flips")


def test_a_search_uses_the_binary_of_a_current_release(repository):
    repository.script("target/ci-python/bin/go", "")
    repository.script("target/linearizability/check", "exec tests/mock check")
    search = ".ci/search --minutes 1e-9 linearizability"
    built = f"check='test $QUORATE_BIN -ef target/dist/quorate' {search}"
    repository.script("target/dist/quorate", "")
    repository.check(built, passes=True, ran="check")
    shipped = f"check='cmp $QUORATE_BIN target/quorate-1-*/bin/quorate' {search}"
    repository.check(f"packaging/release && {shipped}", passes=True, ran="check")
    repository.check(f"echo >>source && {built}", passes=True, ran="check")


def test_the_hosted_workflow_runs_every_part():
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())
    parts = {it.stem.removeprefix("test_") for it in GATE.glob("ci/test_*.py")}
    assert set(workflow["jobs"]["linux"]["strategy"]["matrix"]["part"]) == parts


def test_ci_has_no_suite_that_it_would_omit():
    assert not [it for it in GATE.glob("ci/test_*.py") if "mark.alone" in it.read_text()]


def test_every_test_binary_that_cargo_omits_is_run_by_a_suite():
    manifests = subprocess.check_output(["git", "ls-files", "*Cargo.toml"], cwd=ROOT, text=True).split()
    targets = [it for name in manifests for it in tomllib.loads((ROOT / name).read_text()).get("test", [])]
    omitted = {it["name"] for it in targets if not it.get("test", True)}
    lines = [line for it in GATE.rglob("*.py") for line in it.read_text().splitlines() if "--no-run" not in line]
    assert omitted
    assert omitted <= set(re.findall(r"--test (\w+)", "\n".join(lines)))
