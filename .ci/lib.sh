# shellcheck shell=bash
# Shared by the scripts in this directory: the environment, and how a suite is run and reported.

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
export PATH="$PWD/target/ci-python/bin:${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"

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

# Settings for a build that is used once: no incremental state, and the system's SQLite.
build_once() {
    export CARGO_INCREMENTAL=0 LIBSQLITE3_SYS_USE_PKG_CONFIG=1
}

# A git pathspec that excludes documents, their images and recorded results. Any other file counts as code or as a build file.
without_documents=(':!*.md' ':!docs/*.png' ':!docs/*.svg' ':!docs/trust')
# The pages that contain code which a suite of the full tier runs.
tested_documents=(docs/recipes/fencing.md docs/test-fixture.md)

# Prints a hash of the code and build files in the working tree. Neither recording a result nor committing changes it.
sources_id() {
    local index=$PWD/target/sources-index.$BASHPID id
    mkdir -p target
    cp -p "$(git rev-parse --git-path index)" "$index" &&
        GIT_INDEX_FILE=$index git add --all &&
        id=$({
            GIT_INDEX_FILE=$index git ls-files --stage -z -- "${without_documents[@]}" &&
                GIT_INDEX_FILE=$index git ls-files --stage -z -- "${tested_documents[@]}"
        } | git hash-object --stdin) &&
        rm "$index" &&
        echo "${id:0:12}"
}

# run_suite DIRECTORY NAME: runs a suite of .ci/suite, writes its output to DIRECTORY/NAME.log, and prints one line
# with the result. Fails if the suite fails.
run_suite() {
    local log=$1/$2.log begun=$SECONDS result=ok TIMEFORMAT='%0U %0S' user system
    mkdir -p "$1"
    { time .ci/suite "$2" </dev/null >"$log" 2>&1; } 2>"$log.time" || result=FAILED
    read -r user system < <(tail -n 1 "$log.time")
    rm "$log.time"
    printf '%-6s %-24s %5d s, %5d s of CPU  %s\n' "$result" "$2" $((SECONDS - begun)) $((user + system)) "$log"
    [[ $result == ok ]]
}

# start_in_background COMMAND...: runs a command at the lowest priority, and sets `background` to its process ID. It gets a
# process group, which is ended if the script exits before `await_background` has returned.
start_in_background() {
    set -m
    (
        renice -n 19 "$BASHPID" >/dev/null
        "$@"
    ) &
    background=$!
    set +m
    trap 'kill -- "-$background" 2>/dev/null || true' EXIT
}

await_background() {
    wait "$background"
    trap - EXIT
}

# Prints the part of a failed suite's log that is most likely to explain the failure.
explain_failure() {
    echo "== $1"
    grep -aE -A 8 '^thread .* panicked at ' "$1" | cut -c 1-400 | tail -n 90 || true
    tail -n 50 "$1" | cut -c 1-400
}
