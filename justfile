# Common tasks. `just verify` modifies nothing; .ci/run also installs tools, tests third-party clients and fuzzes.

# Run all checks that need only Rust and cargo-deny
verify:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --all-features --locked --keep-going -- -D warnings
    cargo test --workspace
    cargo deny --locked --all-features check licenses bans sources

# Apply rustfmt and clippy's automatic fixes
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Test third-party clients against the server; fails if a client is missing
interop:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test interop

# Run the interop tests against three servers, then again while killing a Quorate server every five seconds
interop-ensemble:
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 cargo test -p quorate-tests --test interop
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=5 cargo test -p quorate-tests --test interop

# Run kazoo's own test suite; arguments go to pytest: `just kazoo -k test_lock`
kazoo *arguments:
    cargo build -p quorate-cli
    tests/compatibility/kazoo/run {{arguments}}

# Test the data files of Apache ZooKeeper 3.4 to 3.9; the first run downloads a gigabyte
zookeeper-files *arguments:
    QUORATE_ZOOKEEPER_JARS="$(tests/compatibility/zookeeper_files/fetch-versions)" QUORATE_INTEROP=required cargo test -p quorate-tests --test zookeeper_files -- {{arguments}}

# Test the etcd API against etcd itself, and under faults
etcd *arguments:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test etcd -- {{arguments}}

# Run the Kubernetes storage tests and the etcd Go client; needs Go and takes minutes to build
kubernetes *arguments:
    cargo build -p quorate-cli
    tests/compatibility/etcd/kubernetes/run {{arguments}}

# Test one server under kills, failing disks and clock jumps; fails if a prerequisite is missing
integration:
    QUORATE_INTEGRATION=required cargo test -p quorate-tests --test integration

# Test ensembles under kills, pauses and partitions; set QUORATE_FAULTS=50 for a long run
ensemble *arguments:
    QUORATE_INTEGRATION=required cargo test -p quorate-tests --test ensemble -- {{arguments}}

# Test a rolling upgrade from a commit, a downgrade and a second upgrade under load: `just upgrade 24363aa`
upgrade commit:
    test -e target/released/{{commit}}/Cargo.toml || git worktree add --force --detach target/released/{{commit}} {{commit}}
    cd target/released/{{commit}} && cargo build --locked -p quorate-cli --target-dir target
    QUORATE_RELEASED="$PWD/target/released/{{commit}}/target/debug/quorate" cargo test -p quorate-tests --test ensemble --test etcd -- upgrade:: a_released_server

# Migrate from ZooKeeper to Quorate and back N times, with running clients
switch times="5":
    QUORATE_SWITCHES={{times}} QUORATE_INTEROP=required cargo test -p quorate-tests --test switch

# Measure client downtime for a ZooKeeper restart, a migration to Quorate and a rollback
switch-gap rounds="5":
    cargo build --release -p quorate-cli
    QUORATE_BIN="$PWD/target/release/quorate" QUORATE_ROUNDS={{rounds}} QUORATE_INTEROP=required cargo test -p quorate-tests --test switch -- --ignored gap

# Test real processes under concurrent random faults: `just faults --runs 100 --seed 1 --jobs 2`
faults *arguments:
    cargo build --release -p quorate-cli
    QUORATE_BIN="$PWD/target/release/quorate" QUORATE_INTEGRATION=required cargo test --config 'profile.dev.package.quorate-checker.opt-level=2' -p quorate-tests --test faults -- {{arguments}}

# Third-party clients under faults, checked by Porcupine; requires Go: `just linearizability -seed 2 -rounds 5`
linearizability *arguments:
    test -n "${QUORATE_BIN:-}" || cargo build --release -p quorate-cli
    go build -C tests/crash/linearizability -o "$PWD/target/linearizability/check" .
    QUORATE_BIN="${QUORATE_BIN:-target/release/quorate}" target/linearizability/check -output target/linearizability {{arguments}}

# Run one fuzz target for N seconds, starting from its seed corpus
fuzz target seconds="60":
    mkdir -p tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}}
    cargo run -p quorate-fuzz-targets --bin campaign -- --unpack {{target}}
    cargo +nightly fuzz run --fuzz-dir tests/fuzz {{target}} tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}} -- -max_total_time={{seconds}} -timeout=10

# Run the resumable fuzzing campaign over all targets; add --minutes 30 or target names to limit it
fuzz-all *arguments:
    cargo run -p quorate-fuzz-targets --bin campaign -- --build {{arguments}}

# Build the Debian package, archive and container image (or the named ones) in target/release-files
release *kinds:
    packaging/release {{kinds}}

# Run quorate-bench with the given arguments
bench *arguments:
    cargo run --release -p quorate-bench -- {{arguments}}

# Test the client crate against ZooKeeper and Quorate: one server, three servers, and three with kills
client:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test client
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 cargo test -p quorate-tests --test client
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=2 cargo test -p quorate-tests --test client
    QUORATE_FAULTS=50 cargo test -p quorate-client --all-features --test faults kills

# Test the recipes against ZooKeeper and Quorate: one server, three servers, and three with kills
recipes:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test recipes
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 cargo test -p quorate-tests --test recipes
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=2 cargo test -p quorate-tests --test recipes

# Test `quorate lock` and `elect` while the process, guard, server or network fails, N trials each
lock-trials trials="200":
    cargo build -p quorate-cli
    QUORATE_BIN="$PWD/target/debug/quorate" QUORATE_TRIALS={{trials}} cargo test -p quorate-tests --test cli -- --test-threads=1 --nocapture lock_trials::

# Simulate whole ensembles: `just sim run --seeds 1..1000`, `just sim --seed 52`, `just sim canaries`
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
