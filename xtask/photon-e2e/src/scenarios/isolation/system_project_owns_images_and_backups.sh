#!/bin/bash
# In a new cloud, no project can take, read or break the storage of images and backups.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/system_project.sh"

start cloud "$PHOTON" up --data data
key=data/pki/images-key.json
# This name is not special.
photon project create system
eventually photon storage bucket create ordinary --project system
photon storage bucket delete ordinary --project system
for project in default system; do
    refused BucketAlreadyExists photon storage bucket create plasmavmc --project $project
done

photon project limit default --storage 1K
check_new_image web --project system
backup=$(field 'it["id"]' vm backup create web --project system)
# The check passes once the key has been recreated.
photon storage key delete "$(jq -r .access_key $key)"
check_system_project data

photon vm delete web --project system
photon image delete web --project system
eventually refused '1 backup at target local' photon project delete system --yes
photon vm backup delete "$backup" --project system
photon project delete system --yes
prints 200 s3_status $key 'plasmavmc?prefix=backups'
omits '<Key>' cat body
stop cloud TERM
