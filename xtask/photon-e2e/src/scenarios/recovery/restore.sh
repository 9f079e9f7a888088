#!/bin/bash
# A cloud that uses all five services is backed up, changed, and restored: in place, and then on a new host.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

export PHOTON_PASSPHRASE_FILE=$PWD/passphrase LIGHTNINGSTOR__DISKS__GRACE_S=0
echo 'correct horse' > passphrase
for file in old new; do head -c 100000 /dev/urandom > $file; done
start cloud "$PHOTON" up --data data --metadata "${METADATA:=flaredb}"

# Each service takes a change.
change() {
    photon dns zone create "$1.test"
    photon storage bucket create "$1"
    photon storage object put old "$1/overwritten"
    photon lb create "$1" --listen "808$2" --member 127.0.0.1:8000
    photon net create "$1" --subnet "10.$2.0.0/24"
    photon vm launch busybox "$1" --memory 256M --network "$1"
}
is_restored() {
    eventually has first/overwritten old
    has first/deleted old
    eventually prints hostmaster dig @127.0.0.1 -p 5300 +short SOA first.test
    for service in lb net vm; do prints "['first']" field '[row["name"] for row in it]' $service list; done
    eventually prints RUNNING field 'it[0]["state"]' vm list
    qemu-io -r -U -c 'read -P 7 12m 4k' "$1/plasmavmc/volumes/$volume.qcow2"
}

photon image import guest/disk.qcow2 --name busybox
change first 1
photon storage object put old first/deleted
photon vm volume create marked --size 1G
photon vm volume attach marked first
photon vm stop first --now
volume=$(field '[row["id"] for row in it if row["name"] == "marked"][0]' vm volume list)
qemu-io -c 'write -P 7 12m 4k' "data/plasmavmc/volumes/$volume.qcow2"
photon vm start first
backup=$(field 'it["location"]' backup create backups --data data)

photon storage object put new first/overwritten
photon storage object delete first/deleted
photon dns zone delete first.test
photon lb delete first --cascade
photon vm delete first
photon vm volume delete marked
change second 2
photon vm stop second --now
if [[ $METADATA == flaredb ]]; then
    eventually prints retained/ data/bin/flaredb scan lightningstor --prefix /lightningstor/retained/
fi
eventually test ! -e "data/plasmavmc/volumes/$volume.qcow2"

head -c -1 "$backup" > damaged
refused 'damaged or truncated' photon restore damaged --data data --yes
refused 'passphrase is wrong' photon restore "$backup" --data data --yes --passphrase-file <(echo 'another horse')
has first/overwritten new

photon restore "$backup" --data data --yes
is_restored data
orphan=$(field '[row["id"] for row in it if row["bucket"] == "first"][0]' storage orphan list)
photon storage orphan recover "$orphan"
has "first/overwritten.recovered-$orphan" new
eventually prints node-1 photon vm orphan list
photon vm orphan adopt "$(field 'it[0]["id"]' vm orphan list)" --name adopted
change third 3
photon vm delete third

# A schedule keeps the newest backup, here in an S3.
photon --output json storage key create > access.json
python3 -c 'import json; print(json.load(open("access.json"))["secret_key"])' > secret
s3=(--data data --endpoint http://127.0.0.1:9000 --secret-key-file secret --access-key "$(grep -om1 'PK[A-Z0-9]*' access.json)")
oldest=$(field 'it["location"]' backup schedule s3://third/backups --every 1s --keep 1 "${s3[@]}")
eventually grep -q wrote data/logs/backup.log
photon backup unschedule --data data
refused 'cannot be used' photon backup verify "$oldest" "${s3[@]}"
photon backup verify "$(field 'it[-1]["location"]' backup list --data data)" "${s3[@]}"

# A closed terminal shuts the guest down, and aborts no drain.
stop cloud HUP
prints 'shutting down 1 instances' cat cloud.log
refused '' grep -E 'powered off$|a second signal ended' cloud.log data/logs/*.log

ip link add host type veth peer name peer && ip address add 192.0.2.9/24 dev host && ip link set host up && ip link set peer up
mkdir host && mv data/lightningstor data/plasmavmc host/
photon restore "$backup" --data host --address 192.0.2.9
start host "$PHOTON" up --data host
is_restored host
photon image import guest/disk.qcow2 --name another
change fourth 4
for instance in first fourth; do photon vm delete $instance; done
stop host INT
