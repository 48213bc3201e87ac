# shellcheck shell=bash
# For the scripts beside this file: three servers of Quorate or of etcd on free ports. All jobs end with the script.
#
#   QUORATE_BIN   the server (target/debug/quorate)
#   ETCD          etcd's (the one in PATH)
root=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)
# Not in target/, as the path of a socket has to be short.
work=$(mktemp -d)
pids=()
# Build tools may need the user's proxy, but clients must reach the servers directly.
no_proxy=${no_proxy:-${NO_PROXY:-}}
[[ $no_proxy == '*' ]] || no_proxy=127.0.0.1${no_proxy:+,$no_proxy}
export no_proxy NO_PROXY=$no_proxy
# For why the script failed, which is to be seen even while standard error goes to a log.
exec 3>&2

stop_jobs() {
    local job
    for job in $(jobs -p); do
        kill -KILL "$job" || true
        wait "$job" || true
    done 2>/dev/null
}

finish() {
    local status=${1:-$?}
    stop_jobs
    if ((status)); then echo "failed; the logs are in $work" >&3; else rm -rf "$work"; fi
}
trap finish EXIT
trap 'exit 1' INT TERM

free_ports() {
    python3 -c 'import socket, sys
print(*[s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(int(sys.argv[1]))]])' "$1"
}

# Repeats a command until it succeeds, for 90 s at most.
await() {
    local end=$((SECONDS + 90))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { echo "waited in vain for: $*" >&3 && exit 1; }
        sleep 0.2
    done
}

http() { curl --disable --silent --fail --max-time 5 "$@"; }

# Starts server 0, 1 or 2, with the data that it had.
start_server() {
    local n=$1 i members=()
    if [[ $kind == quorate ]]; then
        for i in 0 1 2; do members+=(--server "$((i + 1))=127.0.0.1:${ports[3 + i]}:${ports[6 + i]}"); done
        exec env -i "PATH=$PATH" "${QUORATE_BIN:-$root/target/debug/quorate}" serve \
            --data-dir "$data/$n" --server-id $((n + 1)) \
            "${members[@]}" --client-port "${ports[9 + n]}" --admin-port 0 --etcd-port "${ports[n]}"
    else
        for i in 0 1 2; do members+=("$i=http://127.0.0.1:${ports[3 + i]}"); done
        exec env -i "PATH=$PATH" "${ETCD:-etcd}" --data-dir "$data/$n" --name "$n" \
            --initial-cluster "$(IFS=, && echo "${members[*]}")" \
            --{listen,initial-advertise}-peer-urls="${members[n]#*=}" --{listen,advertise}-client-urls="${urls[n]}"
    fi >>"$data/$n.log" 2>&1 &
    pids[n]=$!
}

# Takes `quorate` or `etcd`. Sets `urls`, `endpoints` (the same with commas) and `data`, a new folder.
start_ensemble() {
    local n
    kind=$1
    data=$(mktemp -d "$work/$kind.XXX")
    read -ra ports < <(free_ports 12)
    for n in 0 1 2; do urls[n]=http://127.0.0.1:${ports[n]}; done
    # shellcheck disable=SC2034
    endpoints=$(IFS=, && echo "${urls[*]}")
    for n in 0 1 2; do start_server $n; done
    for n in 0 1 2; do await http "${urls[n]}/health"; done
}

find_leader() {
    for leader in 0 1 2; do
        http "${urls[leader]}/v3/maintenance/status" -d '{}' | jq -en 'input | .leader == .header.member_id' && return
    done
    return 1
}

kill_leader() {
    await find_leader
    killed=$leader
    { kill -KILL "${pids[killed]}" && wait "${pids[killed]}"; } 2>/dev/null || true
}

restart_killed() {
    start_server "$killed"
    await http "${urls[killed]}/health"
}
