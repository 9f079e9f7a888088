#!/bin/bash
# FlareDB is replaced by an empty database, by a snapshot, by another database and by a backup.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
declare -A pids
SERVICES=(fiberlb flashdns lightningstor plasmavmc prismnet)
identity() { data/bin/flaredb get --raw "$1" "/$1/cluster/identity" | jq -er .record.id; }

up
create kept
# FlashDNS will have to serve the zone from its checkpoint, which it writes periodically.
eventually grep -q kept data/flashdns/zones.checkpoint
backup=$(field 'it["location"]' backup create ./backups --data data)
first_identity=$(identity flashdns)
# Earlier releases wrote snapshots without identities.
data/bin/flaredb delete flashdns /flashdns/cluster/identity
data/bin/flaredb snapshot save earlier.snapshot

# Nothing writes to an empty database, even after a restart, so it still takes a snapshot.
swap flaredb original
eventually reports flashdns 'empty database'
refused 'empty database' photon backup create ./backups --data data
refused '--rebuild' photon restore "$backup" --data data --yes
for process in flashdns photon-join; do kill -KILL "$(pgrep -P "${pids[cloud]}" -x $process)"; done
for process in "${SERVICES[@]}" photon-join; do eventually reports "$process" 'empty database'; done
resolves kept.test
data/bin/flaredb snapshot restore earlier.snapshot
serves kept
prints "$first_identity" identity flashdns
eventually photon doctor

# A database that exists but is empty fails the start, until the operator gives up the records.
swap flaredb restored
eventually data/bin/flaredb namespace list
stop cloud TERM
refused 'empty database' photon up --data data
reports flaredb 'empty database'
is_only_error
up --accept-database
prints '[]' photon --output json dns zone list
photon dns zone create second.test
second_identity=$(identity flashdns)
[[ $second_identity != "$first_identity" ]]
stop cloud TERM
up
eventually resolves second.test

# The first database is now another one.
swap flaredb second restored
eventually reports flashdns "$first_identity"
resolves second.test
swap flaredb restored second
eventually photon dns zone create third.test

# A restore brings the first identity back, in place and with --rebuild.
stop cloud TERM
cp -a data/flashdns/metadata-store.json remembers-second.json
photon restore "$backup" --data data --rebuild --yes
up
serves kept
prints "$first_identity" identity flashdns
create newer
photon restore "$backup" --data data --yes
serves kept
stop cloud TERM
# A node that was down meanwhile accepts the restored database too.
cp remembers-second.json data/flashdns/metadata-store.json
up
serves kept
stop cloud TERM
