# Common tasks. CONTRIBUTING.md describes the three main commands: `.ci/run`, `just release-check` and `just search`.

# Check format and lints, and run the unit tests and a short simulation
check:
    .ci/check

# Run the tests that a change in a directory is likely to break: `just test server/state`, `just test recipes job::`
[no-cd]
[positional-arguments]
test directory *filters:
    {{ quote(justfile_directory() / ".ci/test") }} "$@"

# Decide whether the files in target/release-files ship, or rerun the named suites on them
release-check *suites:
    .ci/release-check {{suites}}

# Look for new bugs for an hour: `just search --minutes 10 simulation`
search *arguments:
    .ci/search {{arguments}}

# Install everything and run the named suites on the working tree; without names, run the release check and a search
full *suites:
    .ci/full {{suites}}

# Check format, lints and dependencies, and run all tests that need only Rust; needs cargo-deny
verify:
    .ci/check format clippy readme tools end-to-end dependencies

# Apply rustfmt and clippy's automatic fixes
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Run kazoo's own test suite; arguments go to pytest: `just kazoo -k test_lock`
kazoo *arguments:
    cargo build
    tests/compatibility/kazoo/run {{arguments}}

# Test the data files of Apache ZooKeeper 3.4 to 3.9; the first run downloads a gigabyte
zookeeper-files *arguments:
    cargo build
    QUORATE_ZOOKEEPER_JARS="$(tests/compatibility/zookeeper_files/fetch-versions)" cargo test --workspace --test compatibility -- {{ if arguments == "" { "zookeeper_files::" } else { arguments } }}

# Measure client downtime for a ZooKeeper restart, a migration to Quorate and a rollback
switch-gap rounds="5":
    cargo build --profile dist -p quorate-cli
    QUORATE_BIN="$PWD/target/dist/quorate" QUORATE_ROUNDS={{rounds}} cargo test --workspace --test compatibility -- --ignored migration::gap::

# Test real processes under concurrent random faults: `just faults --runs 100 --seed 1 --jobs 2`
faults *arguments:
    cargo build
    cargo test --workspace --test fault_injection -- {{arguments}}

# Third-party clients under faults, checked by Porcupine; requires Go: `just linearizability -seed 2 -rounds 5`
linearizability *arguments:
    test -n "${QUORATE_BIN:-}" || cargo build
    go build -C tests/crash/linearizability -o "$PWD/target/linearizability/check" .
    QUORATE_BIN="${QUORATE_BIN:-target/debug/quorate}" target/linearizability/check -output target/linearizability {{arguments}}

# Run one fuzz target for N seconds, starting from its seed corpus
fuzz target seconds="60":
    mkdir -p tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}}
    cargo build --workspace --bin campaign
    target/debug/campaign --unpack {{target}}
    RUSTC_BOOTSTRAP=1 cargo fuzz run --fuzz-dir tests/fuzz {{target}} tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}} -- -max_total_time={{seconds}} -timeout=10

# Fuzz all targets, or the named ones, for ten minutes; --minutes N changes the budget
fuzz-all *arguments:
    cargo build --workspace --bin campaign
    target/debug/campaign --build {{arguments}}

# Build all packages, or those named (deb, archive, image, wheel, maven, python, go, java, chart), in target/release-files
release *kinds:
    packaging/release {{kinds}}

# Measure all figures of docs/benchmarks.md and the README, and update them; needs root and a quiet machine
benchmarks *arguments: zookeeper-jars
    .ci/setup
    sdk/check drivers
    go mod download -C tests/bench/free_lock
    cargo build --locked --profile dist -p quorate-cli -p quorate-bench
    PATH="$PWD/target/ci-python/bin:$PATH" python3 -m tests.bench.report --etcd-tools "$(tests/compatibility/etcd/install-etcd)" --zookeeper-jars target/gray-zookeeper {{arguments}}

# Run quorate-bench with the given arguments
bench *arguments:
    cargo build --profile dist -p quorate-cli -p quorate-bench
    target/dist/quorate-bench {{arguments}}

# Measure Quorate, etcd and ZooKeeper with slow disks and faulty links; needs root: `just gray-failures region --rounds 5`
gray-failures *arguments: zookeeper-jars
    cargo build --profile dist -p quorate-cli
    tests/bench/gray/run.py --etcd-tools "$(tests/compatibility/etcd/install-etcd)" --zookeeper-classpath "target/gray-zookeeper/*" {{arguments}}

# Measure Quorate, etcd and ZooKeeper with 1 ms round trips and 2 ms syncs; needs root: `just zones --only lock`
zones *arguments: zookeeper-jars
    go mod download -C tests/bench/free_lock
    cargo build --profile dist -p quorate-cli -p quorate-bench
    tests/bench/zones/run target/dist/quorate-bench --etcd "$(tests/compatibility/etcd/install-etcd)/etcd" --zookeeper-classpath "target/gray-zookeeper/*" {{arguments}}

[private]
zookeeper-jars:
    rm -rf target/gray-zookeeper
    mvn -q -B -f tests/bench/gray dependency:copy-dependencies -DoutputDirectory="$PWD/target/gray-zookeeper"

# Simulate whole ensembles: `just sim run --fresh --seconds 600`, `just sim --seed 52`, `just sim canaries`
sim *arguments:
    {{ if arguments =~ 'canaries' { "tests/mutation/plant" } else { "cargo" } }} run --profile proof -p quorate-sim -- {{arguments}}

# Regenerate the table in docs/trust.md from the figures in docs/trust
trust:
    cargo build --workspace --bin trust
    target/debug/trust

# Test storage under power loss, failed syncs and bit flips: crash-points, bit-flips or canaries
proof *arguments:
    {{ if arguments =~ 'canaries' { "tests/mutation/plant" } else { "cargo" } }} run --profile proof -p quorate-proof -- {{arguments}}

# Model-check the membership rules: all scenarios, or those with these prefixes, as in `just model revert/`
model *prefixes:
    cargo run --locked --manifest-path tests/simulation/model/Cargo.toml -- {{prefixes}}
