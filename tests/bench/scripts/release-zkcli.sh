#!/usr/bin/env bash
# Notes a release, makes it the current one unless somebody else was faster, and keeps the newest five.
# To run it: SERVER=127.0.0.1:2181 tests/bench/scripts/release-zkcli.sh 1.2.3
set -euo pipefail

release=$1
zkcli=${ZKCLI:-/usr/share/zookeeper/bin/zkCli.sh}
# What it logs and what it complains of are on the same stream.
zk() { "$zkcli" -server "${SERVER:-127.0.0.1:2181}" "$@" 2>/dev/null; }

for path in /deploy /deploy/releases /deploy/current; do
  # Any failure looks like a missing znode.
  zk stat "$path" >/dev/null || zk create "$path" none >/dev/null
done
version=$(zk get -s /deploy/current | sed -n 's/^dataVersion = //p')
# The two are not one: if the second is refused, the first stays.
zk create -s /deploy/releases/r- "$release" >/dev/null
zk set -v "$version" /deploy/current "$release" >/dev/null
# The names are one line, in brackets, behind those of the connection.
names=$(zk ls /deploy/releases | tail -n 1 | tr -d '[] ' | tr , '\n' | sort | head -n -5)
for name in $names; do
  zk delete "/deploy/releases/$name" >/dev/null
done
