#!/bin/bash
# Under its own project and name, a restored instance is the same one: by `photon restore`, by `vm backup restore`, and
# over the instance that a deployment put in its place. Copies get no user data, file or key.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

show() { photon -o json vm show "$1" --project "${3:-shop}" | jq -cr "$2"; }
identity() { show web '[.id, .interfaces[0].mac_address, .interfaces[0].addresses, .start_order, .tags]'; }
# seed INSTANCE [PROJECT]: the text on the seed disk that its QEMU has open.
seed() {
    local pid file
    pid=$(pgrep -f "^[^ ]*qemu-system.*guest=$(show "$1" .id "${2:-}")")
    for file in "/proc/$pid/fd/"*; do
        if [[ -f $file ]] && head -c 64 "$file" 2> /dev/null | grep -qa CIDATA; then tr -d '\0' < "$file"; fi
    done > seed.txt
    grep -qa instance-id seed.txt
}
is_copy() { seed "$@" && grep -qa cloud-boothook seed.txt && fails grep -qa 'key=PK' seed.txt; }
device() { photon vm volume show "$(show "$1" '.volumes[1].volume_id' "${2:-}")" --project "${2:-shop}" | grep -o '/dev/disk/by-id/[^ ]*'; }
noting() { "$@" > notes.log 2>&1 || { cat notes.log >&2 && return 1; }; }
notes() { prints "$1" cat notes.log; }
delete_web() {
    shop vm update web --deletion-protection false
    shop vm delete web --yes
}

sed -i 's/^off = true/start-order = 3\nshutdown-timeout = "0"\ntag = { team = "a" }/' app.toml
converge shop app.toml
before=$(identity)
id=$(show web .id)
mac=$(show web '.interfaces[0].mac_address')
address=$(show web '.interfaces[0].addresses[0]')
key=$(key_of_instance)
data_device=$(device web)
head -c 1M /dev/urandom > spare.raw
shop vm volume import spare.raw spare
back_up
shop vm update web --deletion-protection true
backup=$(shop -o json vm backup create web | jq -r 'if type == "array" then .[0] else . end | .id')

echo '== vm backup restore' >&2
noting shop vm backup restore "$backup" trial
notes 'it is a copy'
is_copy trial
shop vm delete trial --yes
delete_web
shop vm volume delete data --yes
noting shop vm backup restore "$backup"
fails grep 'Not as in the backup' notes.log
prints "$before" identity
prints true show web .deletion_protection
shop vm update web --deletion-protection false
exits 0 shop diff app.toml --prune
seed web
grep -qaF "key=$key" seed.txt
grep -qa "$id" seed.txt
fails grep -qa cloud-boothook seed.txt

echo '== A clone' >&2
shop vm clone web clone
is_copy clone
prints "$data_device" device clone
shop vm delete clone --yes

echo '== Its IP address is taken, and its volume has outlived it' >&2
delete_web
survivor=$(shop -o json vm volume show data | jq -r .id)
shop net port create back --name squatter --address "$address"
noting restore --instance web
notes "new IP addresses instead of $address"
notes 'the restored one is data-web'
prints "$mac" show web '.interfaces[0].mac_address'
prints "$survivor" shop vm volume show data
prints "$data_device" device web
delete_web
shop vm volume delete data-web --yes
shop net port delete squatter --yes

echo '== A deployment has replaced it' >&2
converge shop app.toml --var release=2
successor=$(show web .id)
port=$(show web '.interfaces[0].port_id')
refused 'exists' restore --instance web --as web
noting restore --instance web
notes "access key ${key%:*}, which is in its user data, has been revoked"
prints "[\"$successor\",\"$port\",\"$mac\",\"RUNNING\"]" show web '[.id, (.interfaces[0] | .port_id, .mac_address), .state]'
prints "$mac" shop -o json net port list
seed web
grep -qa "$id" seed.txt
grep -qaF "key=$key" seed.txt
eventually prints "$survivor" shop vm volume show data
plan shop app.toml --var release=2
jq -e '.steps | any(.resource == "instance.web")' plan.json

echo '== Copies, also of a deleted project' >&2
restore --instance web --as copy
is_copy copy
shop vm delete copy --yes
delete_web
for volume in data-web data-trial data-copy spare; do shop vm volume delete "$volume" --yes; done
shop vm backup delete "$backup" --yes
converge shop empty.toml
photon project delete shop --yes
photon project create lab
refused '--as PROJECT/NAME' restore --instance web
photon project limit lab --instances 0
refused 'instances' restore --instance web --as lab/web
photon project limit lab --instances 1
noting restore --instance web --as lab/web
notes "disks may still hold the old project's secrets"
is_copy web lab
fails grep -qa ssh-ed25519 seed.txt
prints 1 show web '.interfaces | length' lab
prints "$data_device" device web lab
restore --volume spare --as lab/old
photon vm volume export old old.raw --project lab
cmp spare.raw old.raw
exits 0 photon diff empty.toml --prune --project lab
stop n1 TERM
