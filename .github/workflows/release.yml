# Builds the artifacts of a tag, and publishes them with their checksums as a GitHub release. See CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 360
    container:
      # Its C library decides where the Debian package and the archive run.
      image: rust:1.100.1-bookworm
      # packaging/try-image creates namespaces and mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build released commits.
          fetch-depth: 0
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
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup toolchain install
      - name: Check that the tag names the version
        run: |
          package=$(cargo pkgid --package quorate-cli)
          test "v${package##*@}" = "$GITHUB_REF_NAME"
      - run: apt-get update && apt-get install -y --no-install-recommends dpkg-dev iproute2 strace
      # The libraries and the chart suit every processor, so only the job that checks them builds them.
      - run: packaging/release deb archive image wheel maven
      - if: runner.arch == 'X64'
        run: packaging/release python go java chart
      - if: runner.arch == 'X64'
        run: .ci/release-check
      - name: Try the artifacts
        if: runner.arch != 'X64'
        run: |
          .ci/smoke target/dist/quorate
          packaging/try-name-services target/packaging/static/quorate
          packaging/try-image target/release-files/*-image.tar
          packaging/try-embedded target/release-files "${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/release-files
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: builds
      - name: Verify and merge the builds
        run: |
          mkdir files
          for build in builds/*; do
            (cd "$build" && sha256sum --check SHA256SUMS)
            cp "$build"/quorate* files
          done
          cd files
          sha256sum -- quorate* >SHA256SUMS
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk -v heading="## [${GITHUB_REF_NAME#v}]" '/^## / { inside = index($0, heading) == 1; next } inside' CHANGELOG.md >notes.md
          test -s notes.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "Quorate ${GITHUB_REF_NAME#v}" --notes-file notes.md files/*
