# Common tasks. CONTRIBUTING.md describes the three main commands: `.ci/run`, `just release-check` and `just search`.

# Check format and lints, and run the unit tests and a short simulation
check:
    .ci/check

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
    .ci/check format clippy readme end-to-end dependencies

# Build the debug binary that the end-to-end and compatibility tests run
binary:
    cargo test --workspace --no-run --test quorate

# Apply rustfmt and clippy's automatic fixes
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Test third-party clients against the server
interop: binary
    cargo test --workspace --test compatibility -- interop::

# Run the interop tests against three servers, then again while killing a Quorate server every five seconds
interop-ensemble: binary
    QUORATE_INTEROP_SERVERS=3 cargo test --workspace --test compatibility -- interop::
    QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=5 cargo test --workspace --test compatibility -- interop::

# Run kazoo's own test suite; arguments go to pytest: `just kazoo -k test_lock`
kazoo *arguments:
    cargo build -p quorate-cli
    tests/compatibility/kazoo/run {{arguments}}

# Test the data files of Apache ZooKeeper 3.4 to 3.9; the first run downloads a gigabyte
zookeeper-files *arguments: binary
    QUORATE_ZOOKEEPER_JARS="$(tests/compatibility/zookeeper_files/fetch-versions)" cargo test --workspace --test compatibility -- {{ if arguments == "" { "zookeeper_files::" } else { arguments } }}

# Test the etcd API against etcd itself, and under faults
etcd *arguments: binary
    cargo test --workspace --test compatibility --test end_to_end -- --include-ignored --skip upgrade:: {{ if arguments == "" { "etcd::" } else { arguments } }}

# Run the Kubernetes storage tests and the etcd Go client; needs Go and takes minutes to build
kubernetes *arguments:
    cargo build -p quorate-cli
    tests/compatibility/etcd/kubernetes/run {{arguments}}

# Test one server under kills, failing disks and clock jumps
integration: binary
    cargo test --workspace --test end_to_end -- --include-ignored single_server::

# Test ensembles under kills, pauses and partitions; set QUORATE_FAULTS=50 for a long run
ensemble *arguments: binary
    cargo test --workspace --test end_to_end -- --include-ignored --skip upgrade:: {{ if arguments == "" { "ensemble::" } else { arguments } }}

# Test a rolling upgrade from a commit, a downgrade and a second upgrade under load: `just upgrade 66490ce`
upgrade commit:
    .ci/suite upgrade {{commit}}

# Migrate from ZooKeeper to Quorate and back N times, with running clients
switch times="5": binary
    QUORATE_SWITCHES={{times}} cargo test --workspace --test compatibility -- migration::

# Measure client downtime for a ZooKeeper restart, a migration to Quorate and a rollback
switch-gap rounds="5":
    cargo build --profile dist -p quorate-cli
    QUORATE_BIN="$PWD/target/dist/quorate" QUORATE_ROUNDS={{rounds}} cargo test --workspace --test compatibility -- --ignored migration::gap::

# Test real processes under concurrent random faults: `just faults --runs 100 --seed 1 --jobs 2`
faults *arguments:
    cargo build --profile quick -p quorate-cli
    QUORATE_BIN="$PWD/target/quick/quorate" cargo test --config 'profile.dev.package.quorate-checker.opt-level=2' -p quorate-tests --test fault_injection -- {{arguments}}

# Test bootstrap, takeover, restore and recovery under crashes: `just founding kill/restore schedule/ --seeds 1..20`
founding *arguments:
    .ci/suite founding {{arguments}}

# Third-party clients under faults, checked by Porcupine; requires Go: `just linearizability -seed 2 -rounds 5`
linearizability *arguments:
    test -n "${QUORATE_BIN:-}" || cargo build --profile quick -p quorate-cli
    go build -C tests/crash/linearizability -o "$PWD/target/linearizability/check" .
    QUORATE_BIN="${QUORATE_BIN:-target/quick/quorate}" target/linearizability/check -output target/linearizability {{arguments}}

# Run one fuzz target for N seconds, starting from its seed corpus
fuzz target seconds="60":
    mkdir -p tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}}
    cargo run -p quorate-fuzz-targets --bin campaign -- --unpack {{target}}
    RUSTC_BOOTSTRAP=1 cargo fuzz run --fuzz-dir tests/fuzz {{target}} tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}} -- -max_total_time={{seconds}} -timeout=10

# Fuzz all targets, or the named ones, for ten minutes; --minutes N changes the budget
fuzz-all *arguments:
    cargo run -p quorate-fuzz-targets --bin campaign -- --build {{arguments}}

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

# Test the client crate against ZooKeeper and Quorate: one server, three servers, and three with kills
client: binary
    cargo test --workspace --test compatibility -- client::
    QUORATE_INTEROP_SERVERS=3 cargo test --workspace --test compatibility -- client::
    QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=2 cargo test --workspace --test compatibility -- client::
    QUORATE_FAULTS=50 cargo test -p quorate-client --all-features --test faults kills

# Test the recipes against ZooKeeper and Quorate: one server, three servers, and three with kills
recipes: binary
    cargo test --workspace --test compatibility -- recipes::
    QUORATE_INTEROP_SERVERS=3 cargo test --workspace --test compatibility -- recipes::
    QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=2 cargo test --workspace --test compatibility -- recipes::

# Test `quorate lock` and `elect` while the process, guard, server or network fails, N trials each
lock-trials trials="200": binary
    QUORATE_TRIALS={{trials}} cargo test --workspace --test compatibility -- --test-threads=1 --nocapture lock_trials::

# Simulate whole ensembles: `just sim run --fresh --seconds 600`, `just sim --seed 52`, `just sim canaries`
sim *arguments:
    {{ if arguments =~ 'canaries' { "tests/mutation/plant" } else { "cargo" } }} run --profile proof -p quorate-sim -- {{arguments}}

# Regenerate the table in docs/trust.md from the figures in docs/trust
trust:
    cargo run -p quorate-checker --bin trust

# Test storage under power loss, failed syncs and bit flips: crash-points, bit-flips or canaries
proof *arguments:
    {{ if arguments =~ 'canaries' { "tests/mutation/plant" } else { "cargo" } }} run --profile proof -p quorate-proof -- {{arguments}}

# Model-check the membership rules: all scenarios, or those with these prefixes, as in `just model revert/`
model *prefixes:
    cargo run --locked --manifest-path tests/simulation/model/Cargo.toml -- {{prefixes}}
