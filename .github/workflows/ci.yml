# Hosted CI. The checks are defined in tests/gate/ci; see CONTRIBUTING.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a commit.
  schedule:
    - cron: "0 5 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "0"

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        part: [lints, cargo, clients, upgrades]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100.1-bookworm
      # Tests mount disks and create network namespaces. The init process reaps the orphans of killed commands.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests and the API check build released commits.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python
        run: |
          micromamba create --yes --quiet --prefix /opt/python --channel conda-forge python=3.15
          echo /opt/python/bin >>"$GITHUB_PATH"
      # The image lacks rustfmt and clippy.
      - run: rustup toolchain install
      # Compiled dependencies.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/go-build
            ~/.cache/pip
            ~/.cache/quorate
            ~/.m2/repository
            ~/go/pkg/mod
          key: ${{ matrix.part }}-${{ hashFiles('.ci/*', 'tests/gate/builds.py', 'rust-toolchain.toml', '**/pom.xml', '**/go.sum') }}
          restore-keys: ${{ matrix.part }}-
      # The Rust cache prunes the files that it does not know, so these must be installed from scratch.
      - run: rm -rf target/{actionlint,billing,c-lock,cargo-deny,ci-python,nextest,planted*,sdk}
      - run: .ci/run ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: target/ci

  linux-arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: rustup toolchain install
      - run: .ci/suite readme
      - run: .ci/suite tools
      - run: .ci/suite end-to-end

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo build --locked --package quorate-cli
      - run: .ci/smoke target/debug/quorate

  windows:
    runs-on: windows-2025
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo build --locked --package quorate-client --package quorate-recipes --all-features

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install
      - run: cargo install --locked --debug cargo-deny@0.22.3
      - run: cargo deny --locked check advisories
