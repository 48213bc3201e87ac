"""Other platforms and compilers."""

import os

import pytest
from builds import TARGET, rustdoc
from commands import ROOT

# The targets' standard libraries are built from source, so that one component serves all of them.
BUILD_STD = {"RUSTC_BOOTSTRAP": "1"}
LIBRARIES = "--package quorate-client --package quorate-recipes --all-features"
# Emulating unoptimized code takes longer than optimizing it.
ARM = "--locked --profile checked -Zbuild-std --target aarch64-unknown-linux-gnu --target-dir target/platforms"
ARM_CRATES = ["protocol", "state", "certificates", "kerberos", "etcd-files", "zookeeper-files", "server"]
ARM_TESTS = f"cargo test {ARM} --lib {' '.join(f'--package=quorate-{it}' for it in ARM_CRATES)}"


@pytest.mark.background
def test_platforms(run):
    """Type-checks and lints. Nothing is linked or run."""
    run("rustup component add rust-src")
    server = "--package quorate-cli --package quorate-testing -- -D warnings"
    # For Windows, this lint reports initializers that are already `const`.
    windows = f"{LIBRARIES} -- -D warnings -A clippy::missing_const_for_thread_local"
    for rust, zig, options in [
        ("aarch64-apple-darwin", "aarch64-macos", server),
        ("aarch64-unknown-linux-gnu", "aarch64-linux-gnu", server),
        ("x86_64-pc-windows-gnu", "x86_64-windows-gnu", windows),
    ]:
        suffix = rust.replace("-", "_")
        run(
            f"cargo clippy --locked --keep-going -Zbuild-std --target {rust} --target-dir target/platforms {options}",
            **BUILD_STD,
            **{f"CC_{suffix}": f"{ROOT}/.ci/zig-cc {zig}", f"AR_{suffix}": "python3 -m ziglang ar"},
        )


@pytest.mark.background
def test_internal_rustdoc(run):
    rustdoc(run, "--workspace")


@pytest.mark.background
def test_benchmark_clients(run):
    run("cargo check --manifest-path tests/bench/clients/Cargo.toml --locked")


def build_for_arm(run):
    run("rustup component add rust-src")
    run.environment |= BUILD_STD | {
        "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER": "aarch64-linux-gnu-gcc",
        "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER": "qemu-aarch64 -L /usr/aarch64-linux-gnu",
    }
    run(f"{ARM_TESTS} --no-run")
    run(f"cargo build {ARM} --package quorate-cli")


@pytest.mark.background
def test_arm_build(run):
    build_for_arm(run)


@pytest.mark.alone
def test_arm(run):
    """Runs unit tests under emulation. Then packs the binary into the ARM64 archive, which runs it too."""
    build_for_arm(run)
    # Emulated ensembles miss their timeouts unless each test has a core.
    run(f"{ARM_TESTS} --no-fail-fast", RUST_TEST_THREADS=len(os.sched_getaffinity(0)))
    run(
        "packaging/release archive",
        QUORATE_MACHINE="aarch64",
        QUORATE_BIN=TARGET / "platforms/aarch64-unknown-linux-gnu/checked/quorate",
        QUORATE_RELEASE_FILES="target/arm-archive",
    )
