# shellcheck shell=bash
# Grows a cloud on the mock LAN, and measures it at rest.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# The eleventh node has the pc's address.
at pc ip address flush dev eth0
size=0

# grow_to COUNT: the first three nodes are voters, and the others workers.
grow_to() {
    while ((size < $1)); do
        size=$((size + 1))
        case $size in
            1) up ;;
            2 | 3) join $size --voter ;;
            *) join $size ;;
        esac
    done
    photon status --wait-s 300 > /dev/null
}

# at_rest SETTLE_SECONDS SECONDS: prints a JSON object with the cost of each node.
at_rest() {
    local nodes=() number
    for number in $(seq "$size"); do
        # shellcheck disable=SC2154 # It is common.sh's.
        nodes+=("n$number=${pids[n$number]}")
    done
    python3 "$(dirname "$0")/at_rest.py" "$1" "$2" "${nodes[@]}"
}
