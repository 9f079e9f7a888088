#!/bin/bash
# Missing and damaged backups are problems until a check passes.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"

start n1 "$PHOTON" up --data n1
photon storage bucket create photos
put_random photos cat.jpg 4M
add_target nas nas
first=$(query .name create nas)
snapshot=$(ls nas/snapshots/*)
schedule() { backup schedule nas --keep 1 --only metadata --verify-percent "$1"; }

pack=$(find nas/data -type f -size +3M)
cp "$pack" intact
dd if=/dev/zero of="$pack" bs=1K seek=2000 count=1 conv=notrunc
schedule 0
refused 'the target is damaged' schedule 100
# A check that reads less proves nothing, and no backup expires.
refused 'the target is damaged' schedule 0
query 'length == 4' list nas
eventually prints backup-damaged findings
cp intact "$pack"
backup verify nas
eventually lacks_finding backup-damaged

mv "$pack" intact
refused 'the target is damaged' schedule 0
mv intact "$pack"
schedule 0
query 'length == 2' list nas
backup verify nas

rm "$snapshot"
schedule 0
eventually prints "lost 1 of its backups, including $first" findings
refused "$first is missing" backup verify nas
backup verify nas --forget-missing
eventually lacks_finding backup-

rm -r nas/snapshots/* nas/data/*
refused 'is missing' backup verify nas
eventually prints backup-missing findings
stop n1 TERM
