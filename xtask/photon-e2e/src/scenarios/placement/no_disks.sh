#!/bin/bash
# A node without object disks serves S3 and images, and the join of a small node names the choices.
# The backup of a node that accepts no disks is restored with its objects.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/disks.sh"

small_disk n1 128
up
upload_objects

unset LIGHTNINGSTOR__DISKS__FOLDERS
namespace n2
cable n2 11
up_at n2 --name n2 --join "$(join_token)" --no-object-disks
stop n2 TERM
up_at n2
disks_are_settled 1
key=$(photon -o json storage key create | jq -er '.access_key + ":" + .secret_key')
s3() { at pc curl -fsS --cacert n1/pki/ca.crt --aws-sigv4 aws:amz:us-east-1:s3 --user "$key" -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@"; }
url=https://192.168.1.11:9000/files/through-n2
s3 --upload-file objects/aa "$url"
s3 "$url" | cmp - objects/aa
head -c 1M /dev/urandom > disk.raw
as remote context set n2 --ca n1/pki/ca.crt --token-file n1/pki/admin.token --plasmavmc-endpoint https://192.168.1.11:7205
as remote image import disk.raw --format raw --name noise
[[ ! -e n2/lightningstor/extents ]]

small_disk n3 8
join 3
for text in "$PWD/n3.disk" 'storage copies --at-least 2' 'storage copies --at-most 1'; do
    prints "$text" cat n3.log
done
photon storage object put objects/ab files/after-n3

printf '[disks]\naccept = "none"\nfolders = ["%s/absent"]\n' "$PWD" >> n1/config/lightningstor.toml
echo 'correct horse battery' > passphrase
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
photon backup target add nas nas --data n1
photon backup create nas --data n1
for node in n3 n2 n1; do stop $node TERM; done
unset LIGHTNINGSTOR__DISKS__FOLDERS
photon restore nas --data rebuilt --yes
start n1 "$PHOTON" up --data rebuilt
has files/through-n2 objects/aa
[[ ! -e absent ]]
