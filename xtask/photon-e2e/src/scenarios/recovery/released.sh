#!/bin/bash
# The cloud that commit 24083b26 stored has all its records, objects and volumes.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

released=$(dirname "$0")/../../../released/24083b26
mkdir srv && mount --bind srv /srv
tar --extract --sparse --directory /srv --file "$released/cloud.tar.xz"
# They expire, so the start issues new ones from the stored CA.
rm /srv/photon/pki/*-*.{crt,key}
start cloud "$PHOTON" up --data /srv/photon

diff <(photon dns zone export example.org | grep -v '^;' | sort) <(sort "$released/example.org.zone") >&2
for file in "$released"/*.json; do
    IFS=- read -ra words <<< "$(basename "$file" .json)"
    photon --output json "${words[@]}" list > "$(basename "$file")"
done
photon --output json storage key create > access.json
python3 "$(dirname "$0")/released.py" "$released"
stop cloud TERM
qemu-io -r -c 'read -P 7 0 64k' /srv/photon/plasmavmc/volumes/01a2ba04-*.qcow2
prints 700 stat -c %a /srv/photon/lightningstor
