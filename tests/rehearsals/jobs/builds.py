"""Builds the hosts' programs with the libraries of one release."""

import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from tests.support.product import ROOT, USER_ENVIRONMENT

HERE = Path(__file__).parent
HOSTS = HERE / "hosts"
CELERY = ROOT / "target/jobs/celery"
REDIS = ROOT / "target/jobs/redis/bin/redis-server"
JAVA = ["java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def _run(*words: object) -> str:
    return subprocess.check_output([str(it) for it in words], env=USER_ENVIRONMENT, text=True).strip()


def _jars() -> str:
    """Returns the billing example's jars, without Spring Boot's web server and database."""
    jars = sorted((ROOT / "target/billing/jars").glob("*.jar"))
    assert jars, "the Spring host needs the jars of `tests/billing/check fetch`"
    return ":".join(str(it) for it in jars if not re.match(r"tomcat|spring-boot-(?!\d|autoconfigure)", it.name))


def build_shared(directory: Path) -> None:
    """Builds the clock's shim, and installs Celery and its broker."""
    _run("cc", "-std=gnu23", "-O2", "-Wall", "-shared", "-fPIC", "-o", directory / "shift.so", HERE / "shift.c")
    wanted, installed = HOSTS / "requirements.txt", CELERY / "requirements.txt"
    if not installed.exists() or installed.read_text() != wanted.read_text():
        _run(sys.executable, "-m", "pip", "install", "-q", "--upgrade", "--no-deps", "-t", CELERY, "-r", wanted)
        wanted.copy(installed)
    if not REDIS.exists():
        _run("micromamba", "create", "-yq", "--prefix", REDIS.parents[1], "--channel=conda-forge", "redis-server=8")


@dataclass(frozen=True)
class Release:
    """The programs of one version. Without `rust_host`, the CLI replaces it: both use the same crate for the record."""

    sources: Path
    cli: Path
    rust_host: Path | None
    can_catch_up: bool
    built: Path

    @property
    def python_path(self) -> str:
        return f"{self.sources}/sdk/python/src:{HOSTS}:{CELERY}"

    @property
    def spring(self) -> list[str]:
        return [*JAVA, "-cp", f"{self.built}:{_jars()}", "rehearsal.Host"]

    def build(self) -> None:
        self.built.mkdir(exist_ok=True)
        library = self.sources / "sdk/java/src/main/java"
        javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-cp", _jars()]
        _run(*javac, "-sourcepath", library, "-d", self.built, HOSTS / "Host.java")

        package = Path(_run("go", "env", "GOROOT"), "src/time")
        clock, call = (package / "time.go").read_text(), "sec, nsec, mono := runtimeNow()\n"
        assert call in clock, "time.Now has changed in this version of Go"
        (self.built / "time.go").write_text(clock.replace(call, f"{call}sec += shiftSeconds.Load()\n"))
        files = {f"{package}/time.go": f"{self.built}/time.go", f"{package}/shift.go": f"{HERE}/shift.go"}
        (self.built / "overlay.json").write_text(json.dumps({"Replace": files}))
        flags = ["-tags=overlay", f"-overlay={self.built}/overlay.json", "-buildvcs=false", "-o", self.built / "go"]
        options = HOSTS / ("current.go" if self.can_catch_up else "released.go")
        _run("go", "build", "-C", self.sources / "sdk/go", *flags, HOSTS / "host.go", options)
