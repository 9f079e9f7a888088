#!/bin/bash
# Sends the requests that the OpenAPI documents describe to a cloud that `photon up` has made.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

# Stands in for the remote hosts of the examples, and refuses all connections.
remote=198.51.100.53
export FIBERLB__ACME__DIRECTORY=https://$remote/directory
start cloud "$PHOTON" up --data data
ip address add $remote/32 dev lo

ip netns add printer
photon storage bucket create photos
photon net create public --external --subnet 192.0.2.0/24
python3 "$(dirname "$0")/examples.py" data/pki $remote >> notes
stop cloud TERM
