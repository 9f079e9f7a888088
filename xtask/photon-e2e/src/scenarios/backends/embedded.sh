#!/bin/bash
# Two services are copied to embedded stores. Backups from before and after that are restored while they run.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/resources.sh"

start cloud "$PHOTON" up --data data
create_all first
prints 'flashdns: already in FlareDB' photon migrate all
on_flaredb=$(take_backup)
delete_all first
create_all second
stop cloud TERM

for database in chainfire flaredb; do
    spawn $database "data/bin/$database" serve --config "data/config/$database-1.toml"
done
export PHOTON_CONFIG=$PWD/cloud.toml
eventually photon migrate status
for service in flashdns lightningstor; do
    dir=$PWD/data/$service/metadata
    photon migrate copy $service --from flaredb --to "embedded:$dir"
    sed -i "s|^backend = .*|backend = 'embedded'|; s|^registry = .*|data_dir = '$dir'|" "data/config/$service.toml"
done
stop flaredb TERM
stop chainfire TERM

start cloud "$PHOTON" up --data data
embedded=$(take_backup)
delete_all second
create_all third
photon restore "$embedded" --data data --yes
has_only second
photon restore "$on_flaredb" --data data --yes
has_only first
prints '{True}' field '{row["complete"] for row in it}' backup list --data data
stop cloud TERM

photon restore "$embedded" --data data --rebuild --yes
start cloud "$PHOTON" up --data data
has_only second
create_all fourth
stop cloud TERM
