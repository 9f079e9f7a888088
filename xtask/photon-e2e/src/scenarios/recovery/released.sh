#!/bin/bash
# The cloud that commit 24083b26 stored has all its records, objects and volumes.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/../isolation/system_project.sh"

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
check_system_project /srv/photon
check_new_image new
eventually prints 192.0.2.2 dig @127.0.0.1 -p 5300 +short www.example.org
mkdir site
echo 'the member answers' > site/index.html
python3 -m http.server --bind 127.0.0.1 --directory site 8080 &> member.log &
# shellcheck disable=SC2034,SC2154 # common.sh ends these processes.
pids[member]=$!
eventually prints 'the member answers' curl --noproxy '*' -sS --max-time 10 http://127.0.0.1:8081/
stop cloud TERM
qemu-io -r -c 'read -P 7 0 64k' /srv/photon/plasmavmc/volumes/01a2ba04-*.qcow2
prints 700 stat -c %a /srv/photon/lightningstor
