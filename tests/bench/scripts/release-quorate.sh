#!/usr/bin/env bash
# Notes a release, makes it the current one unless somebody else was faster, and keeps the newest five.
# To run it: QUORATE_SERVER=127.0.0.1:2181 tests/bench/scripts/release-quorate.sh 1.2.3
set -euo pipefail

quorate create /deploy/current none --parents --if-missing >/dev/null
quorate create /deploy/releases --if-missing >/dev/null
version=$(quorate stat /deploy/current --field version)
quorate txn "create /deploy/releases/r- ${1@Q} --sequential" \
  "set /deploy/current ${1@Q} --if-version $version" >/dev/null
quorate ls --full-path /deploy/releases | head -n -5 | xargs --no-run-if-empty quorate rm
