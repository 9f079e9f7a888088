#!/bin/bash
# Restores the backup that commit f5168510 wrote, on a host that has only the objects and volumes.
# shellcheck source=/dev/null
. "$(dirname "$0")/third_release.sh"

unpack photon/lightningstor photon/plasmavmc
export PHOTON_CONFIG=$PWD/cloud.toml
photon restore "${released:?}/backup.tar.age" --data /srv/photon --passphrase-file "$released/passphrase"
check_cloud
