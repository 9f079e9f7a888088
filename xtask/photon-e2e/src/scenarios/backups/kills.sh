#!/bin/bash
# Backups are killed while they collect, write, expire and prune. Every listed backup stays intact.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"

start n1 "$PHOTON" up --data n1
photon storage bucket create files
put_random files original 2M
add_target nas "$PWD/repository"
first=$(query .name create nas)
photon storage object delete files/original
schedule=("$PHOTON" backup schedule nas --every 1d --keep 1 --data n1)
"${schedule[@]}"

kills=0
for point in n1/backup.tmp/{flaredb.snapshot,manifest.json}:1 'repository/photon-locks/*:1' \
    'repository/data/*/*:'{1,2,3,5} 'repository/index/*:'{1,2,3,4} 'repository/snapshots/*:'{1,2}; do
    put_random files changing 10M
    outcome=$(python3 "$(dirname "$0")/kill_at.py" "${point%:*}" "${point#*:}" "${schedule[@]}")
    [[ $outcome == finished ]] || kills=$((kills + 1))
    prints "$first of" backup verify nas
    query 'length >= 2 and all(.complete)' list nas
done
((kills >= 10))
echo "$kills backups were killed" >> notes

# The next backup frees the data and the holds of the killed ones.
"${schedule[@]}"
query 'length == 2' list
backup verify nas
(($(du -sm repository/data | cut -f1) < 20))
n1/bin/flaredb scan lightningstor --prefix /lightningstor/backups/ > holds
refused '' grep backups/photon- holds
restic --no-cache --repo repository --password-file passphrase check --read-data

photon restore nas --backup "$first" --bucket files --as earliest --data n1 --yes
photon restore nas --bucket files --as latest --data n1 --yes
has earliest/original original
has latest/changing changing
stop n1 TERM
