#!/bin/bash
# A node with six disks grows to three voters. Two are lost, and the third becomes a working cloud with all objects.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

ip link add lan type bridge && ip address add 192.0.2.100/24 dev lan && ip link set lan up
for n in 1 2 3; do
    ip netns add n$n
    ip link add port$n type veth peer name eth0 netns n$n && ip link set port$n master lan up
    ip -n n$n address add 192.0.2.$n/24 dev eth0 && ip -n n$n link set eth0 up && ip -n n$n link set lo up
done
up() { start "n$1" ip netns exec "n$1" sh -c 'mount -t bpf bpf /sys/fs/bpf && exec "$@"' - "$PHOTON" up --data "n$1" "${@:2}"; }
photon() { PHOTON_CONFIG=$PWD/$node.toml ip netns exec "$node" "$PHOTON" --timeout-s 60 "$@"; }
is_settled() { prints True field "len(it) == $1 and all(row['slots'] and not row['filling_slots'] for row in it)" storage disk list; }

node=n1
export LIGHTNINGSTOR__DISKS__ACCEPT=unchecked
LIGHTNINGSTOR__DISKS__FOLDERS="[$(printf "\"$PWD/disk%s\"," 1 2 3 4 5)\"$PWD/disk6\"]" up 1 --address 192.0.2.1 --name n1 --metadata "${METADATA:-flaredb}"
eventually is_settled 6
head -c 100001 /dev/urandom > object
photon storage bucket create kept
for key in 1 2 3 4 5; do photon storage object put object kept/$key; done
photon dns zone create before.test
for n in 2 3; do up $n --name n$n --join "$(photon token create --join --voter | grep -oE '[^ ]{60,}' | tail -1)"; done
eventually is_settled 8
eventually photon storage doctor

node=n3
refused 'still answers' photon node recover --data n3 --yes
for n in 1 2 3; do stop n$n KILL; done
photon node recover --data n3 --yes
up 3
prints before.test photon dns zone list
for key in 1 2 3 4 5; do has kept/$key object; done
photon dns zone create after.test
eventually is_settled 1
photon storage object put object kept/after
photon status --wait-s 60
stop n3 TERM
