#!/bin/bash
# Restores the backup that a release wrote on an empty host, and adds a backup to its repository.
# shellcheck source=/dev/null
. "$(dirname "$0")/recorded.sh"

unpack backups
export PHOTON_CONFIG=$PWD/cloud.toml
photon restore /srv/backups --backup "$(cat "${released:?}/backup.name")" --data /srv/photon --passphrase-file "$released/passphrase"
start_cloud
check_cloud --restored-disks
prints ' 401' list_networks "$(cat "$released/ada.session")"
photon --output json backup schedules --data /srv/photon | jq -e '.[0].paused'
check_new_backup
stop cloud TERM
