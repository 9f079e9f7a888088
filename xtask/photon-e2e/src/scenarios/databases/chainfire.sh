#!/bin/bash
# Services on ChainFire refuse an empty one. After the migration they keep their identity, and start without it.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
is_on_flaredb() { grep -qx 'backend = "flaredb"' "data/config/$1.toml"; }

up --metadata chainfire
create kept
swap chainfire original
for service in flashdns lightningstor; do eventually reports $service 'empty database'; done
resolves kept.test
refused 'empty database' photon dns zone create lost.test
swap chainfire empty original
serves kept
stop cloud TERM

mv data/chainfire-1 original
refused 'chainfire-1 is missing or empty' photon up --data data
rmdir data/chainfire-1
mv original data/chainfire-1
up
photon migrate all
for service in fiberlb flashdns lightningstor plasmavmc prismnet; do eventually is_on_flaredb $service; done
stop cloud TERM

rm -r data/chainfire-1
up
refused '' grep 'not ready;.*photon status' <(grep -v chainfire cloud.log)
serves kept
create new
serves new
stop cloud TERM

up --accept-database
serves kept
photon status --wait-s 60
stop cloud TERM
