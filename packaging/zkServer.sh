#!/bin/sh
# ZooKeeper's zkServer.sh for a Quorate server: start, start-foreground, stop, restart, status, version.
#
#   zkServer.sh [--config DIR] start [zoo.cfg]
#
# Supports ZooKeeper's variables ZOOCFGDIR, ZOOCFG, ZOO_LOG_DIR, ZOOPIDFILE, and -Dzookeeper.KEY=VALUE in
# SERVER_JVMFLAGS and JVMFLAGS; zookeeper-env.sh and java.env are read from the configuration directory.
set -eu

# For the server, and as those files may set variables without exporting them.
set -a
here=$(dirname "$(readlink -f "$0")")
if [ "${1-}" = --config ] && [ $# -gt 1 ]; then
    ZOOCFGDIR=$2
    shift 2
fi
: "${ZOOCFGDIR:=$here/../conf}"

# They may use variables that are not set.
set +eu
for file in "$ZOOCFGDIR/zookeeper-env.sh" "$ZOOCFGDIR/java.env"; do
    # shellcheck disable=SC1090 # It is the operator's.
    [ ! -f "$file" ] || . "$file"
done
: "${ZOO_LOG_DIR:=$here/../logs}"

exec "$here/quorate" zkserver "$@"
