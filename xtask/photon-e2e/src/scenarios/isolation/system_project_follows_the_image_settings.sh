#!/bin/bash
# The key of images is rotated, then their bucket gets the name of a tenant's, then they go to an external store.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/system_project.sh"

restart() {
    stop n1 TERM
    up
}

up
check_new_image first
key=n1/pki/images-key.json
cp $key old-key.json
photon -o json storage key create --comment 'images of virtual machines' > $key
# The running PlasmaVMC reads the file, and has the key moved to the system project.
eventually omits "$(jq -r .access_key $key)" photon storage key list
photon storage key delete "$(jq -r .access_key old-key.json)"
check_system_project n1
eventually prints 403 s3_status old-key.json plasmavmc
photon image import first.raw --format raw --name with-new-key

tenant shop
as shop storage bucket create taken
as shop storage object put first.raw taken/own
sed -i '/^\[images\]/a bucket = "taken"' n1/config/plasmavmc.toml
restart
eventually prints 200 s3_status $key taken
check_new_image second
photon vm backup create second
as shop -o json storage object list taken | jq -e 'length == 1'
as shop storage object get taken/own own
cmp own first.raw

namespace n2
cable n2 11
up_at n2 --name n2 --address 192.168.1.11
at n2 socat TCP4-LISTEN:9100,fork,reuseaddr TCP:127.0.0.1:9000 &> /dev/null &
on n2 -o json storage key create > $key
sed -i 's|http://127.0.0.1:9000|http://192.168.1.11:9100|' n1/config/plasmavmc.toml
restart
check_new_image third
photon vm backup create third
prints /disk on n2 storage object list taken
prints backups/manifests on n2 storage object list taken
prints 403 s3_status $key taken
prints InvalidAccessKeyId cat body
