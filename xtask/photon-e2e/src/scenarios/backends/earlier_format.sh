#!/bin/bash
# Earlier releases wrote no stores into a backup's manifest, and wrote its holds to FlareDB whatever the backend was.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/resources.sh"

# age reads passphrases only from a terminal.
run_age() { cat passphrase passphrase | script -qec "age $*" /dev/null; }

start cloud "$PHOTON" up --data data --metadata chainfire
create_all first
# In those releases, a service on ChainFire always had an edited file.
sed -i '1i # edited' data/config/*.toml
run_age --decrypt --output backup.tar "$(take_backup)"
tar --extract --file backup.tar
mv manifest.json current.json
jq '.format = 1 | del(.stores)' current.json > manifest.json
tar --create --file backup.tar manifest.json ./*.snapshot --transform 's|^\./||'
run_age --passphrase --output earlier.tar.age backup.tar

data/bin/flaredb namespace create lightningstor --key-prefix /lightningstor/
data/bin/flaredb put lightningstor /lightningstor/backups/misplaced '{"kind": "BackupHold", "schema": 1, "record":
    {"name": "misplaced", "location": "/backups", "created_unix_ms": 1, "revision": 0, "is_incomplete": false}}'
refused 'nothing was changed' photon migrate all
prints untouched photon migrate status fiberlb
prints misplaced photon backup list --data data
photon migrate all

delete_all first
create_all second
photon restore earlier.tar.age --data data --yes
has_only first
stop cloud TERM
