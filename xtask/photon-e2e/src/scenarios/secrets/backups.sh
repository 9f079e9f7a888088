#!/bin/bash
# Backups from before and after a replacement of all secrets are restored, in place and on a new host.
# shellcheck source=/dev/null
. "$(dirname "$0")/checks.sh"

# restore_on_new_host REPOSITORY
restore_on_new_host() {
    stop n1 TERM
    rm -r n1
    photon restore "$PWD/$1" --data n1 --yes
    up
    eventually prints one s3 key.json n1 files/object
    import_image "from-$1"
}

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 --metadata chainfire
photon -o json storage key create > key.json
photon storage bucket create files
s3 key.json n1 files/object -X PUT --data-binary one -H 'x-amz-server-side-encryption: AES256'
import_image before
photon backup target add nas "$PWD/nas" --data n1
photon backup create nas --data n1
cp -r nas earlier
copy_secrets n1

photon secret replace all --yes
has_only_new_secrets n1
s3 key.json n1 files/object -X PUT --data-binary two

photon restore nas --data n1 --yes
eventually prints one s3 key.json n1 files/object
has_only_new_secrets n1
import_image in-place
photon backup create nas --data n1

# The repository has backups with two CAs, and they count as one cloud.
restore_on_new_host nas
has_only_new_secrets n1
restore_on_new_host earlier
cmp old/ca.crt n1/pki/ca.crt
