# shellcheck shell=bash
# The cloud's nodes, n2 and up, with their disks and power. n1 is only the client, so that any node can fail.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/../placement/disks.sh"
. "$(dirname "$0")/../replicas/drives.sh"

export PLASMAVMC__NODE__ACCELERATOR=tcg
export PLASMAVMC__NODE__FENCING_TIME_S=20
export PLASMAVMC__NODE__DISK_GIB=100
export PRISMNET__NODE__PHYSICAL__LAN=eth0
export LIGHTNINGSTOR__DISKS__GRACE_S=1
# Fewer heartbeats save CPU time, and spare a busy host needless elections.
export {FLAREDB,CHAINFIRE}__RAFT__{HEARTBEAT_MS=400,ELECTION_TIMEOUT_MIN_MS=1000,ELECTION_TIMEOUT_MAX_MS=2000}
export CURL_CA_BUNDLE=$PWD/n2/pki/ca.crt
SYSTEM_DISK_SIZE=8g

nodes=()
voters=(n2)
last_number=1
# The nodes that are off or cut off.
declare -A absent=()

address_of() { echo "192.168.1.$((100 + ${1#n}))"; }
# present NODE...: those that are not absent.
present() {
    local node
    for node; do
        [[ -v absent[$node] ]] || echo "$node"
    done
}
# except NODE NODE...
except() { printf '%s\n' "${@:2}" | grep -vx "$1"; }
operator_node() { present "${voters[@]}" | sed -n 1p; }
photon() { on "$(operator_node)" "$@"; }
read_voters() {
    photon -o json node list | jq -er '.[] | select(.voter).name' > voters
    mapfile -t voters < voters
}

# boot NODE [OPTIONS]: starts a node with new kernel state, and does not wait.
boot() {
    namespace "$1"
    cable "$1" $((100 + ${1#n}))
    at "$1" ip link set eth0 address "$(printf 02:00:00:00:01:%02x "${1#n}")"
    use_drive "$1"
    LIGHTNINGSTOR__DISKS__FOLDERS="[\"$PWD/$1.disk\"]" spawn_at "$@"
    unset "absent[$1]"
}
power_on() {
    local node
    for node; do boot "$node"; done
    for node; do await_start "$node"; done
}
# All nodes share this host's CPUs. If their services starved the databases, the retries would add to the load.
await_start() {
    local pid
    is_up "$1"
    for pid in $(process "$1" 'bin/(photon-join|flashdns|lightningstor|fiberlb|prismnet|plasmavmc) '); do
        # A thread may end meanwhile.
        (cd "/proc/$pid/task" && renice 7 -p [0-9]*) &> /dev/null || true
    done
}
# The link goes first, so that no peer sees a connection close.
power_off() {
    local node
    for node; do unplug "$node"; done
    for node; do
        end_all "$node" 2> /dev/null
        unset "pids[$node]"
        at router ip link delete "to-$node"
        ip netns delete "$node"
        umount "$node.bpf"
    done
}
shut_down() {
    stop "$1" TERM
    power_off "$1"
}
unplug() {
    at router ip link set "to-$1" down
    absent[$1]=1
}
plug() {
    at router ip link set "to-$1" up
    unset "absent[$1]"
}

new_disk() { small_disk "$1" $((48 + RANDOM % 80)); }
# add_node OPTIONS
add_node() {
    local node=n$((++last_number))
    mkdir "$node" "$node.logs"
    mount -t tmpfs -o "size=$SYSTEM_DISK_SIZE,mode=755" none "$node"
    new_disk "$node"
    new_drive "$node"
    boot "$node" --name "$node" --address "$(address_of "$node")" "$@"
    await_start "$node"
    nodes+=("$node")
}
join_node() { add_node --join "$(join_token --voter)"; }

# The nodes' disks vanish with the scenario.
save_logs() {
    local dir
    for dir in n*.logs; do cp -r "${dir%.logs}/logs/." "$dir" || true; done
}
