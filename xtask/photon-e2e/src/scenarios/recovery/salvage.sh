#!/bin/bash
# The steps of docs/operations/salvage.md: a killed node with a damaged table becomes a working cloud again.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

flaredb() { "$(dirname "$PHOTON")/flaredb" "$@"; }
chainfire() { "$(dirname "$PHOTON")/chainfire" "$@"; }
checksums() { find data/flaredb-1 data/chainfire-1 -type f -exec sha256sum {} + | sort; }
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'correct horse' > passphrase
head -c 100000 /dev/urandom > payload
marker='Zq7#kP2!vX9@mB4'

# The log is purged up to the tables, so that it cannot replace them.
FLAREDB__STORAGE__LOG_ENTRIES_KEPT=0 FLAREDB__STORAGE__CHECKPOINT_INTERVAL_MS=500 \
    start cloud "$PHOTON" up --data data --metadata "${METADATA:-flaredb}"
photon dns zone create flushed.test
photon storage bucket create kept
photon storage object put payload kept/flushed
flaredb namespace create notes
for key in $(seq 10 21); do
    value=$(head -c 13000 /dev/urandom | base64 -w0)
    [ "$key" != 15 ] || value=$value$marker$value
    flaredb put notes "note-$key" "$value" > /dev/null
done
eventually grep -rqF "$marker" data/flaredb-1/state
stop cloud TERM

start cloud "$PHOTON" up --data data
photon dns zone create logged.test
photon storage object put payload kept/logged
stop cloud KILL
eventually sh -c 'flock -n data/flaredb-1/raft/log/LOCK true && flock -n data/chainfire-1/raft/log/LOCK true'
python3 - "$marker" data/flaredb-1/state/*.sst <<'END'
import sys
marker = sys.argv[1].encode()
for path in sys.argv[2:]:
    with open(path, "r+b") as table:
        offset = table.read().find(marker)
        if offset >= 0:
            table.seek(offset)
            table.write(b"!")
END

checksums > before
status=0
flaredb snapshot save flaredb.snapshot --data-dir data/flaredb-1 > losses || status=$?
test $status = 2
grep -E '^ *records +notes +note-1[45] +note-1[56] ' losses
chainfire snapshot save chainfire.snapshot --data-dir data/chainfire-1
checksums | cmp - before

refused 'not a FlareDB snapshot' photon backup pack salvaged --data data \
    --flaredb-snapshot chainfire.snapshot --chainfire-snapshot chainfire.snapshot
photon backup pack salvaged --data data --flaredb-snapshot flaredb.snapshot --chainfire-snapshot chainfire.snapshot
photon restore salvaged/ --data data --rebuild --yes
start cloud "$PHOTON" up --data data
for name in flushed logged; do
    prints $name.test photon dns zone list
    eventually has kept/$name payload
done
flaredb get notes note-14 > /dev/null
refused 'there is no record' flaredb get notes note-15
photon dns zone create after.test
photon storage object put payload kept/after
eventually photon storage doctor
photon status --wait-s 60
stop cloud TERM
