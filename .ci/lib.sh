# shellcheck shell=bash
# Shared by the scripts in this directory: the environment, and how the suites share the processors.

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
export PATH="$PWD/target/ci-python/bin:$PWD/target/nextest/bin:$PWD/target/cargo-deny/bin:${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"

# rustup downloads the toolchain in rust-toolchain.toml unless it is installed under that exact name. Where `stable`
# is the same version, use it instead: a machine that reaches only package registries cannot download toolchains.
choose_toolchain() {
    local wanted
    wanted=$(sed -n 's/^channel *= *"\(.*\)"/\1/p' rust-toolchain.toml)
    if command -v rustup >/dev/null && ! rustup toolchain list | grep "^$wanted\(-\| \|$\)" >/dev/null &&
        [[ $(rustup run stable rustc --version 2>/dev/null) == "rustc $wanted "* ]]; then
        export RUSTUP_TOOLCHAIN=stable
    fi
}
choose_toolchain

fail() {
    echo "$0: $1" >&2
    exit 1
}

# A verdict must not depend on the caller's variables, which can select other binaries, seeds and tests.
use_fixed_settings() {
    local name
    for name in "${!QUORATE_@}" "${!PYTEST_@}" "${!NEXTEST_@}" "${!PROPTEST_@}" "${!RUSTFLAGS@}" "${!RUST_TEST_@}" \
        PYTHONOPTIMIZE CARGO_TARGET_DIR; do
        [[ $name == QUORATE_MAINTAINER ]] || unset "$name"
    done
    # These builds are used once, so they need no incremental state.
    export CARGO_INCREMENTAL=0
}

# run_side_by_side PYTEST_ARGUMENT...: runs the suites that only compute at the lowest priority, beside those that wait for servers.
run_side_by_side() {
    local background status=0
    report=$(mktemp)
    trap 'stop_jobs; rm -f "$report"' EXIT
    nice -n 19 python3 -m pytest "$@" -m background >"$report" 2>&1 &
    background=$!
    python3 -m pytest "$@" -m 'not background and not alone' &
    wait $! || status=1
    echo "waiting for the background suites"
    wait "$background" || status=1
    cat "$report"
    return "$status"
}

stop_jobs() {
    local job
    for job in $(jobs -pr); do kill "$job" || true; done
    wait
}
