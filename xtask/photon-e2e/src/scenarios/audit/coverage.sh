#!/bin/bash
# Calls every RPC and every changing route of a cloud that `photon up` has made, and finds each in the audit log.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

# Stands in for the remote hosts of the examples, and refuses all connections.
remote=198.51.100.53
export FIBERLB__ACME__DIRECTORY=https://$remote/directory
start cloud "$PHOTON" up --data data
ip address add $remote/32 dev lo

# Changes to projects and tokens appear in their project's log. The CLI calls S3 with a temporary key.
photon project create team
token=$(photon token create colleague --project team --role editor)
photon storage bucket create photos
fails() { ! "$@"; }
fails photon token revoke "$token"
photon token revoke colleague
photon project rename team crew
prints project=team photon audit --action CreateProject --user admin
prints role=editor photon audit token=colleague --action CreateToken --project crew
prints token=colleague photon audit --action RevokeToken --outcome ok
prints project=crew photon audit --action RenameProject
prints bucket=photos photon audit --action CreateBucket --user admin --project default
photon dns zone create crew.test --project crew
photon dns zone delete crew.test --yes
prints DeleteZone photon audit --project crew

ip netns add printer
photon net create public --external --subnet 192.0.2.0/24
photon -o json storage key create > key.json
python3 -B "$(dirname "$0")/coverage.py" data/pki $remote >> notes
stop cloud TERM
fails grep -rF -e "$token" -e "$(cat data/pki/admin.token)" data/*/audit data/photon-join/audit-log
