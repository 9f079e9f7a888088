#!/bin/bash
# A restore takes the newest backup that has the data, and prefers its own cloud's to those of a trial restore.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"

restore() { photon restore "$PWD/nas" --passphrase-file passphrase --yes "$@" 2>&1 | tee restore.log >&2; }
used() { [[ $(grep '^using backup' restore.log | tail -1) == *"$1"* ]]; }
skipped() { prints "skipping backup $1" cat restore.log; }

start n1 "$PHOTON" up --data n1
for bucket in photos drafts; do
    photon storage bucket create $bucket
    put_random $bucket $bucket.bin 100K
done
photon dns zone create old.test
head -c 1M /dev/urandom > disk.raw
photon image import disk.raw --name blank
photon vm launch blank web --memory 64M --no-network
photon vm stop web --now
add_target nas nas
oldest=$(query .name create nas)
photon storage bucket delete drafts --recursive --yes
photon dns zone delete old.test --yes
photon vm delete web --yes
full=$(query .name create nas)
partial=$(query .name create nas --only metadata)

for resource in --bucket=drafts --zone=old.test --instance=web; do
    restore --data n1 $resource
    used "$oldest"
    skipped "$full: the backup has no"
done
has drafts/drafts.bin drafts.bin
photon vm delete web --yes
refused 'none of the 3 backups' restore --data n1 --bucket absent
refused 'has no bucket' restore --data n1 --bucket drafts --backup "$full"
# The disks have what the latest backup lacks.
restore --data n1 --dry-run
used "$partial"

find nas/data -type f > earlier
damaged=$(query .name create nas)
find nas/data -type f | grep -vxFf earlier | xargs rm
stop n1 TERM
restore --data trial
skipped "$damaged"
skipped "$partial"
used "$full"
start trial "$PHOTON" up --data trial
has photos/photos.bin photos.bin
photon backup create nas --data trial
stop trial TERM

start n1 "$PHOTON" up --data n1
restore --data n1 --dry-run
used "$partial"
stop n1 TERM
