#!/bin/bash
# Restores are killed at each stage and repeated, on a new host and in place. A damaged backup never passes.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/data.sh"
declare -A pids

# kill_restore_when CONDITION...
kill_restore_when() {
    "$PHOTON" restore repository --data new "${options[@]}" &
    pids[restore]=$!
    until "$@" &> /dev/null; do
        kill -0 "${pids[restore]}"
        sleep 0.005
    done
    stop restore KILL
}
has_some_data() { (($(du -sm new/lightningstor | cut -f1) > 3)); }
has_lost_records() { [[ -e new/unfinished-restore.json ]] && ! prints flashdns new/bin/flaredb namespace list; }
checksums() { find repository -type f ! -path '*locks/*' -exec sha256sum {} + | sort; }

start cloud "$PHOTON" up --data old
photon token create leaked --project default --role viewer > /dev/null
back_up old 24000000
stop cloud TERM
rm -r old
checksums > before

cp -r repository damaged
pack=$(find damaged/data -type f -printf '%s %p\n' | sort -n | tail -1 | cut -d' ' -f2)
head -c 100 /dev/urandom | dd of="$pack" bs=1 seek=$(($(stat -c %s "$pack") / 2)) conv=notrunc status=none
refused files photon restore damaged --data drill
refused '' grep 'as it was' refusal.log
rm "$pack"
refused 'nothing was changed' photon restore damaged --data new --yes
[[ -z $(ls new) ]]

options=()
kill_restore_when test -e new/backup.tmp/scratch
for file in pki/ca.crt flaredb-1/identity.json logs/lightningstor.log; do
    kill_restore_when test -e "new/$file"
    refused 'was interrupted' photon up --data new
done
kill_restore_when has_some_data
refused 'was interrupted' photon up --data new
photon restore repository --data new
start cloud "$PHOTON" up --data new
is_restored 127.0.0.1

options=(--yes)
photon dns zone delete example.test
photon storage object delete files/large
photon token revoke leaked
kill_restore_when test -e new/unfinished-restore.json
kill_restore_when has_lost_records
refused 'was interrupted' photon restore repository --data new --bucket files
photon restore repository --data new --yes
is_restored 127.0.0.1

# The host also loses power.
kill_restore_when has_lost_records
stop cloud KILL
refused 'was interrupted' photon up --data new
refused 'the records are restored' photon restore repository --data new --yes
start cloud "$PHOTON" up --data new
photon restore repository --data new --yes
is_restored 127.0.0.1
prints '[]' field it token list
checksums | cmp - before
