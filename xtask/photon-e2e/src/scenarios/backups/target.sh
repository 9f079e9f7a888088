#!/bin/bash
# A target's life: bad input, scopes, gaps, damage and its repair, an unmounted or full disk, S3, a new host.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"

start n1 "$PHOTON" up --data n1
mkdir disk mounted
mount -t tmpfs -o size=64M disk disk
mount --bind disk mounted
refused 'a name has' add_target ../nas mounted/repository
refused 'passphrase-file is required' backup target add nas mounted/repository
add_target nas mounted/repository
refused 'target nas has this repository' add_target twin disk/repository
refused 'passphrase-file is required' backup create nsa
refused 'need a target' backup create nsa --only objects --passphrase-file passphrase
test ! -e nsa
query '.[0].name == "nas" and (tostring | contains("horse") | not)' target list

photon storage bucket create photos
put_random photos cat.jpg 4M
query '.added_bytes < 1e6 and .complete' create nas --exclude bucket:photos
complete=$(query 'select(.added_bytes > 4e6).name' schedule nas --keep 1)

# Incomplete backups replace each other, but not the complete one.
for _ in 1 2; do
    refused 'bucket fotos: it was not found' backup schedule nas --keep 1 --only bucket:fotos
done
query 'map(.state) == ["complete", "complete", "incomplete"]' list nas
eventually prints 'lacks bucket fotos' findings
refused 'a schedule uses nas' backup target remove nas
backup unschedule nas

pack=$(find disk/repository/data -type f -size +3M)
dd if=/dev/zero of="$pack" bs=1K seek=2000 count=1 conv=notrunc
refused "$complete is damaged" backup verify nas
prints photos/cat.jpg cat refusal.log
refused 'the next backup' backup verify nas --repair
repaired=$(query .name create nas)
prints intact backup verify nas --backup "$repaired"
backup delete "$complete" --yes
refused 'there is no backup' backup delete "$complete" --yes
backup verify nas

umount mounted
refused 'mounted' backup create nas
refused 'remove that target first' add_target nas mounted/repository
[[ -z $(ls -A mounted) ]]
mount --bind disk mounted

# A full target fails the backup, and can still be cleaned up.
put_random photos dog.jpg 12M
large=$(query .name create nas)
put_random photos dog.jpg 12M
refused 'No space' cp /dev/zero disk/filler
refused 'No space' backup create nas
refused 'No space' cp /dev/zero disk/more
backup prune nas
backup delete "$large" --yes
(($(df --output=avail disk | tail -1) > 12000))
backup verify nas
rm disk/filler disk/more

photon storage bucket create vault
photon --output json storage key create > key.json
jq -r .secret_key key.json > secret
add_target remote s3://vault/cloud --endpoint http://127.0.0.1:9000 --secret-key-file secret \
    --access-key "$(grep -om1 'PK[A-Z0-9]*' key.json)"
rm secret
backup create remote --only bucket:photos
prints intact backup verify remote
backup target remove remote

# Even a schedule's first backup brings the schedule back.
backup schedule nas --name nightly --keep-monthly 6
stop n1 TERM
rm -r n1
query '.[-1].contents == "everything"' list disk/repository --passphrase-file passphrase
refused 'wrong passphrase' backup list disk/repository --passphrase-file <(echo 'another horse')
prints 'schedules are paused: nightly' photon restore disk/repository --passphrase-file passphrase --data n1
start n1 "$PHOTON" up --data n1
eventually prints backup-paused findings
backup resume --all
eventually lacks_finding backup-paused
query '.[0] | .name == "nightly" and .retention.monthly == 6 and .due_in_s > 80000' schedules
query '.complete and .added_bytes < 1e6' create nas
stop n1 TERM
