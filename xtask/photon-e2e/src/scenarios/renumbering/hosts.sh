# shellcheck shell=bash
# Nodes that boot with any address and card. n1 is only a client, and the router serves two subnets.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"

export PLASMAVMC__NODE__ACCELERATOR=tcg
# Fewer heartbeats spare a busy host needless elections.
export {FLAREDB,CHAINFIRE}__RAFT__{HEARTBEAT_MS=400,ELECTION_TIMEOUT_MIN_MS=1000,ELECTION_TIMEOUT_MAX_MS=2000}
at router ip address add 172.20.5.1/24 dev lan

# type_at NODE: selects the node at which the operator types.
type_at() { terminal=$1; }
type_at n2
photon() { on "$terminal" "$@"; }

# power_on NODE ADDRESS [CARD]
power_on() {
    local card=${3:-eth0}
    namespace "$1"
    at router ip link add "to-$1" master lan up type veth peer name "$card" netns "$1"
    at "$1" ip link set "$card" up
    set_address "$1" "$2" "$card"
}
# set_address NODE ADDRESS [CARD]
set_address() {
    at "$1" sh -ec "ip -4 address flush ${3:-eth0}; ip address add $2/24 dev ${3:-eth0}; ip route replace default via ${2%.*}.1"
    # As a DHCP client does, so that no neighbour keeps the address's previous owner.
    at "$1" busybox arping -q -U -c1 -w1 -I "${3:-eth0}" "$2" &
}
power_off() {
    local node
    for node; do at router ip link delete "to-$node"; done
    for node; do
        end_all "$node" 2> /dev/null
        unset "pids[$node]"
        ip netns delete "$node"
        if mountpoint -q "$node.bpf"; then umount "$node.bpf"; fi
    done
}
# interrupt NODE: presses Ctrl-C while its `photon up` waits.
interrupt() {
    kill -INT "${pids[$1]}"
    eventually grep interrupted "$1.log"
}
# add_node NODE ADDRESS [--voter]
add_node() {
    power_on "$1" "$2"
    up_at "$1" --name "$1" --join "$(join_token "${@:3}")"
}
first_node() {
    power_on "$1" "$2"
    up_at "$1" --name "$1" --address "$2"
}

# has_addresses NAME=ADDRESS...: the cloud's records, its processes and both stores have exactly these nodes.
has_addresses() {
    local expected
    expected=$(printf '%s\n' "$@" | sort)
    [[ $(photon -o json node list | jq -r '.[] | select(.status == "up") | "\(.name)=\(.address)"' | sort) == "$expected" ]] &&
        photon status
}
tolerates_a_failure() { prints 'tolerates 1 failure' eval 'photon status 2>&1'; }
# A recovery leaves this line in the stores' logs.
was_never_forced() { ! grep -r 'the only member of its cluster' n[2-9]/logs; }
