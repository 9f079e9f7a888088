#!/bin/bash
# Both drives of a mirror are gone. Every view shows the loss, also after their removal, and their return undoes it.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/disks.sh"

reports() { { photon -o json doctor || true; } | jq -se --arg kind "$1" '.[0] | any(.check == $kind)'; }
shows_loss() { status_is ".unreadable_bytes >= $((32 << 20)) and .failures_tolerated == 0 and any(.warnings[]; contains(\"bucket files\"))"; }

mkdir drives
small_disk drives/a 128
small_disk drives/b 128
export LIGHTNINGSTOR__DISKS__FOLDERS="[\"$PWD/drives/a.disk\", \"$PWD/drives/b.disk\"]"
up
eventually disks_are_settled 2
upload_objects
disks=$(photon -o json storage disk list | jq -er '.[].id')

echo 'The drives are missing.' >&2
stop n1 TERM
mv drives unplugged
spawn n1 "$PHOTON" up --data n1
eventually shows_loss
[[ ! -e drives ]]
for disk in $disks; do
    refused "files ($((32 << 20)) bytes)" photon storage disk remove "$disk" --yes
    photon storage disk remove "$disk" --yes --accept-data-loss
done

echo 'The cloud has no disks.' >&2
is_up n1
stop n1 TERM
up
eventually reports objects-lost
reports disk-unused
shows_loss
prints 'no node has an object disk' photon storage status

echo 'The drives return.' >&2
stop n1 TERM
mv unplugged drives
up
disks_are_settled 0
for disk in $disks; do prints "added $disk" photon storage disk add "$disk"; done
eventually status_is '.unreadable_bytes == 0 and .failures_tolerated == 1 and .warnings == []'
mkdir fetched
photon storage object get --recursive files/objects fetched
diff -r objects fetched/objects
