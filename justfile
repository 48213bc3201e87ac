# What is done often. `just verify` changes nothing; .ci/run adds installing, clients from elsewhere and fuzzing.

# All checks that need nothing but Rust and cargo-deny
verify:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --all-features --locked --keep-going -- -D warnings
    cargo test --workspace
    cargo deny --locked --all-features check licenses bans sources

# Rewrite what can be rewritten
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Clients we did not write, against this server; a missing client is a failure
interop:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test interop

# The same against three servers each, then while one of Quorate's is killed every five seconds.
interop-ensemble:
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 cargo test -p quorate-tests --test interop
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=5 cargo test -p quorate-tests --test interop

# kazoo's own tests, all of them; arguments are pytest's: `just kazoo -k test_lock`
kazoo *arguments:
    cargo build -p quorate-cli
    tests/kazoo_suite/run {{arguments}}

# The files of Apache ZooKeeper's servers, from 3.4 to 3.9: the first time this downloads a gigabyte
zookeeper-files *arguments:
    QUORATE_ZOOKEEPER_JARS="$(tests/zookeeper_files/fetch-versions)" QUORATE_INTEROP=required cargo test -p quorate-tests --test zookeeper_files -- {{arguments}}

# etcd's API beside etcd itself, and under faults
etcd *arguments:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test etcd -- {{arguments}}

# The storage tests of Kubernetes' API server, and etcd's client for Go; it takes Go, and minutes to build
kubernetes *arguments:
    cargo build -p quorate-cli
    tests/etcd/kubernetes/run {{arguments}}

# The server under kills, failing disks and jumping clocks; whatever a test needs and misses is a failure
integration:
    QUORATE_INTEGRATION=required cargo test -p quorate-tests --test integration

# Ensembles under kills, freezes and partitions; QUORATE_FAULTS=50 for a long run
ensemble *arguments:
    QUORATE_INTEGRATION=required cargo test -p quorate-tests --test ensemble -- {{arguments}}

# From the servers of a commit to these, back and again, while clients work: `just upgrade a3b6c78`
upgrade commit:
    test -e target/released/{{commit}}/Cargo.toml || git worktree add --force --detach target/released/{{commit}} {{commit}}
    cd target/released/{{commit}} && cargo build --locked -p quorate-cli --target-dir target
    QUORATE_RELEASED="$PWD/target/released/{{commit}}/target/debug/quorate" cargo test -p quorate-tests --test ensemble --test etcd -- upgrade:: a_released_server

# ZooKeeper's servers are replaced by Quorate's under running clients, so many times, and back
switch times="5":
    QUORATE_SWITCHES={{times}} QUORATE_INTEROP=required cargo test -p quorate-tests --test switch

# How long clients are without an answer when ZooKeeper is restarted, replaced by Quorate, and back
switch-gap rounds="5":
    cargo build --release -p quorate-cli
    QUORATE_BIN="$PWD/target/release/quorate" QUORATE_ROUNDS={{rounds}} QUORATE_INTEROP=required cargo test -p quorate-tests --test switch -- --ignored gap

# Real processes under many faults at once, drawn from seeds: `just faults --runs 100 --seed 1 --jobs 2`
faults *arguments:
    cargo build --release -p quorate-cli
    QUORATE_BIN="$PWD/target/release/quorate" QUORATE_INTEGRATION=required cargo test --config 'profile.dev.package.quorate-checker.opt-level=2' -p quorate-tests --test faults -- {{arguments}}

# Third-party clients under faults, checked by Porcupine; requires Go: `just linearizability -seed 2 -rounds 5`
linearizability *arguments:
    test -n "${QUORATE_BIN:-}" || cargo build --release -p quorate-cli
    go build -C tests/linearizability -o "$PWD/target/linearizability/check" .
    QUORATE_BIN="${QUORATE_BIN:-target/release/quorate}" target/linearizability/check -output target/linearizability {{arguments}}

# One fuzz target, for so many seconds, from its seeds
fuzz target seconds="60":
    mkdir -p tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}}
    cargo run -p quorate-fuzz-targets --bin campaign -- --unpack {{target}}
    cargo +nightly fuzz run --fuzz-dir tests/fuzz {{target}} tests/fuzz/corpus/{{target}} tests/fuzz/seeds/{{target}} -- -max_total_time={{seconds}} -timeout=10

# All fuzz targets, to so many executions each, over as many sittings as that takes: add --minutes 30, or names
fuzz-all *arguments:
    cargo run -p quorate-fuzz-targets --bin campaign -- --build {{arguments}}

# A release in target/release-files: Debian package, archive and container image, or one of them
release *kinds:
    packaging/release {{kinds}}

# The load generator; arguments are handed on
bench *arguments:
    cargo run --release -p quorate-bench -- {{arguments}}

# The client crate against Apache ZooKeeper and Quorate: one server, three, three of which some are killed
client:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test client
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 cargo test -p quorate-tests --test client
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=2 cargo test -p quorate-tests --test client
    QUORATE_FAULTS=50 cargo test -p quorate-client --all-features --test faults kills

# The recipes against Apache ZooKeeper and Quorate: one server, three, three of which some are killed
recipes:
    QUORATE_INTEROP=required cargo test -p quorate-tests --test recipes
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 cargo test -p quorate-tests --test recipes
    QUORATE_INTEROP=required QUORATE_INTEROP_SERVERS=3 QUORATE_INTEROP_KILLS=2 cargo test -p quorate-tests --test recipes

# `quorate lock` and `elect` while the process, its guard, its server or its network fails: so many trials of each
lock-trials trials="200":
    cargo build -p quorate-cli
    QUORATE_BIN="$PWD/target/debug/quorate" QUORATE_TRIALS={{trials}} cargo test -p quorate-tests --test cli -- --test-threads=1 --nocapture lock_trials::

# Whole ensembles in simulation: `just sim run --seeds 1..1000`, `just sim --seed 52`, `just sim canaries`
sim *arguments:
    {{ if arguments =~ 'canaries' { "tests/canaries/plant" } else { "cargo" } }} run --profile proof -p quorate-sim -- {{arguments}}

# The page of what was proven, from the figures recorded in docs/trust
trust:
    cargo run -p quorate-checker --bin trust

# The storage under power cuts, failing syncs and flipped bits: crash-points, bit-flips or canaries
proof *arguments:
    {{ if arguments =~ 'canaries' { "tests/canaries/plant" } else { "cargo" } }} run --profile proof -p quorate-proof -- {{arguments}}
