#!/bin/bash
# Opens the data directory that commit f5168510 wrote.
# shellcheck source=/dev/null
. "$(dirname "$0")/third_release.sh"

unpack photon
# The certificates expire, so the start issues new ones from the stored CA.
rm /srv/photon/pki/*-*.{crt,key}
start_cloud
check_cloud
stop cloud TERM
