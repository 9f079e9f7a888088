#!/bin/bash
# A backup of a cloud on ChainFire is restored there, after a rollback, after the migration, and on a new host.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/resources.sh"
declare -A pids

keys() {
    etcdctl --endpoints https://127.0.0.1:2379 --cacert data/pki/ca.crt \
        --cert data/pki/photon-admin.crt --key data/pki/photon-admin.key "$@"
}

start cloud "$PHOTON" up --data data --metadata chainfire
create_all first
data/bin/flaredb put default note backed-up
backup=$(take_backup)
delete_all first
create_all second
data/bin/flaredb put default note changed
keys put /application/key unrelated
eventually prints retained/ keys get --prefix --keys-only /lightningstor/retained/

# The restore is killed when it has fenced the first service.
"$PHOTON" restore "$backup" --data data --yes &
pids[restore]=$!
revision=$(field 'it[0]["source_revision"]' migrate status fiberlb)
# shellcheck disable=SC2016 # For the inner shell.
keys watch --rev "$revision" /fiberlb/.photon-moved -- sh -c 'kill -KILL "$0" "$PPID"' "${pids[restore]}" || true
wait "${pids[restore]}" || true
unset 'pids[restore]'
refused 'restore was interrupted' photon backup create backups --data data
photon restore "$backup" --data data --yes
has_only first
uses chainfire data
prints backed-up data/bin/flaredb get default note
prints unrelated keys get /application/key

"$PHOTON" migrate run flashdns &
pids[migrator]=$!
eventually prints moved photon migrate status flashdns
refused 'flashdns is being migrated' photon restore "$backup" --data data --yes
create_all third
partly_migrated=$(take_backup)
photon migrate rollback flashdns
wait "${pids[migrator]}"
unset 'pids[migrator]'
delete_all third
photon restore "$partly_migrated" --data data --yes
eventually has third/object payload
delete_all first
has_only third

photon migrate all
photon restore "$backup" --data data --yes
has_only first
prints "{'completed'}" field '{row["phase"] for row in it}' migrate status
create_all fourth
stop cloud TERM

ip link add host up type veth peer name peer
ip link set peer up
ip address add 192.0.2.9/24 dev host
mkdir host
mv data/lightningstor data/plasmavmc host/
photon restore "$backup" --data host --address 192.0.2.9
start host "$PHOTON" up --data host
uses chainfire host
has_only first
photon migrate all
has_only first
stop host TERM
