#!/bin/bash
# Restores the backup that commit f5168510 wrote, on a host that has only the objects and volumes.
# shellcheck source=/dev/null
. "$(dirname "$0")/third_release.sh"

unpack photon/lightningstor photon/plasmavmc
export PHOTON_CONFIG=$PWD/cloud.toml
photon restore "${released:?}/backup.tar.age" --data /srv/photon --passphrase-file "$released/passphrase"
start_cloud
prints paused photon storage replication status source
photon storage replication resume --all
check_cloud

# A restore in place undoes the migration to the system project, and the running cloud repeats it.
photon restore "$released/backup.tar.age" --data /srv/photon --passphrase-file "$released/passphrase" --yes
check_system_project /srv/photon
photon vm backup restore "$(jq -r '.[0].id' "$released/vm-backup.json")" again --no-network --off
photon vm export again again.raw
prints "$(cat "$released/one.sha256")" sha256sum again.raw
check_new_image newer
stop cloud TERM
