# shellcheck shell=bash disable=SC2154
# The scene of Patroni, for `run`: two nodes of PostgreSQL outlive the store's leaders, switch over, and fail over.

start_node() {
    local n=$1 user=()
    # PostgreSQL refuses to run as root.
    ((EUID)) || user=(unshare --map-user=65534 --map-group=65534)
    cat >"$data/node$n.yml" <<END
scope: scene
name: node$n
etcd3: {hosts: "${endpoints//http:\/\//}"}
restapi: {listen: "127.0.0.1:${rest[n]}", connect_address: "127.0.0.1:${rest[n]}"}
watchdog: {mode: "off"}
bootstrap: {dcs: {ttl: 20, loop_wait: 1, retry_timeout: 9, synchronous_mode: true}, initdb: [no-sync]}
postgresql:
  listen: 127.0.0.1:${sql[n]}
  connect_address: 127.0.0.1:${sql[n]}
  data_dir: $data/node$n
  pgpass: $data/node$n.pgpass
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  parameters: {unix_socket_directories: $data}
END
    "${user[@]}" "$build/python/bin/patroni" "$data/node$n.yml" >>"$data/node$n.log" 2>&1 &
    nodes[n]=$!
}

# PostgreSQL is no job of this shell, and outlives a Patroni that is killed.
stop_postgres() { pg_pid=$(head -1 "$data/node$1/postmaster.pid") && kill -QUIT "$pg_pid"; }
query() { PGCONNECT_TIMEOUT=5 timeout 30 psql -XqAt -h 127.0.0.1 -p "${sql[$1]}" -U postgres -c "$2"; }
role() { http "http://127.0.0.1:${rest[$1]}/$2"; }
ctl() { timeout 60 "$build/python/bin/patronictl" -c "$data/node0.yml" "$@"; }
report() { echo "$1: $(ctl list -f json | jq -c 'map([.Member, .Role])'), rows $(query "$2" 'table t' | xargs)"; }
seen_since() { role "$1" patroni | jq -en "input | .dcs_last_seen > $2"; }

play_patroni() {
    local round now
    read -r 'rest[0]' 'rest[1]' 'sql[0]' 'sql[1]' < <(free_ports 4)
    trap 'code=$?; stop_jobs; for n in 0 1; do stop_postgres $n 2>/dev/null || true; done; finish $code' EXIT
    start_node 0
    await role 0 primary
    start_node 1
    await role 1 sync
    query 0 'create table t (n int)'
    for round in 1 2 3; do
        kill_leader
        now=$(date +%s)
        await seen_since 0 $((now + 2))
        await seen_since 1 $((now + 2))
        query 0 "insert into t values ($round)"
        restart_killed
        report "the store's leader was killed" 0
    done

    ctl switchover --leader node0 --candidate node1 --force >&2
    await role 1 primary
    await role 0 sync
    query 1 'insert into t values (4)'
    report "switched over" 1

    # Nobody gives up the leader's key: its lease has to end.
    kill -KILL "${nodes[1]}"
    stop_postgres 1
    await role 0 primary
    await query 0 'set synchronous_commit = local; insert into t values (5)'
    report "failed over" 0
    kill "${nodes[0]}"
    wait "${nodes[0]}"
}
