#!/bin/bash
# Four nodes keep three copies. Two of them can be in maintenance, and their data is not rebuilt meanwhile.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/disks.sh"

export LIGHTNINGSTOR__DISKS__AWAY_AFTER_S=10

# in_maintenance COUNT: both records have this many nodes.
in_maintenance() {
    photon -o json node list | jq -e "map(select(.in_maintenance)) | length == $1"
    eventually status_is ".maintenance_addresses | length == $1"
}
slots() { photon -o json storage disk list | jq -c 'map([.id, .slots, .filling_slots]) | sort'; }
read_objects() {
    rm -rf fetched
    mkdir fetched
    photon storage object get --recursive files/objects fetched
    diff -r objects fetched/objects
}

small_disk n1 96
up
for n in 2 3 4; do
    small_disk n$n $((48 + 8 * n))
    join $n
done
eventually disks_are_settled 4
upload_objects
eventually is_protected

echo 'The last holder of some objects is refused, and nothing is recorded for it.'
prints 'can be switched off' photon node maintenance n2
prints 'can be switched off' photon node maintenance n4
refused 'do not switch n3 off' photon node maintenance n3
in_maintenance 2
photon -o json node list | jq -e '.[] | select(.name == "n3") | .status != "maintenance"'

echo 'Nothing is rebuilt, long after away_after_s.'
before=$(slots)
stop n2 TERM
stop n4 TERM
deadline=$((SECONDS + 3 * LIGHTNINGSTOR__DISKS__AWAY_AFTER_S))
while ((SECONDS < deadline)); do
    read_objects
    prints "$before" slots
done
status_is '.degraded_bytes > 0 and .unreadable_bytes == 0 and .failures_tolerated == 0'

echo 'Cancelling a drain also ends the maintenance.'
up_at n4
photon node drain n4 --cancel
in_maintenance 1

echo 'Without maintenance, the data of the node that is still off is rebuilt.'
photon node maintenance n2 --cancel
in_maintenance 0
eventually is_protected

echo 'Removing a node ends its maintenance.'
prints 'can be switched off' photon node maintenance n3
stop n3 TERM
photon node remove n3 --yes
in_maintenance 0
read_objects
