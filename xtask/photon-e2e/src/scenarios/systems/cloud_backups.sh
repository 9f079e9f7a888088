#!/bin/bash
# `photon backup` reads only the changes of disks, and a restored instance keeps its identity.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
echo 'a long passphrase' > passphrase
photon backup --data n1 target add safe "$PWD/safe" --passphrase-file passphrase
head -c 16M /dev/urandom > expected.raw
photon image import expected.raw --name random
photon image import guest/disk.qcow2 --name small
photon vm volume create data --image random --size 16M
photon net create shop --subnet 10.7.0.0/24
photon net group create front
photon vm launch small web --memory 128M --volume data --network shop,address=10.7.0.77,group=front
eventually inside web true

count=0
# change MIB...: writes new data at these offsets, in the guest and in expected.raw.
change() {
    local mib
    for mib; do
        on_both "echo $((++count)) | dd of=\$disk bs=1M seek=$mib conv=notrunc,fsync"
    done
}
on_both() {
    disk=expected.raw sh -ec "$1" 2> /dev/null
    inside web "disk=/dev/vdb; $1" 2> /dev/null
}
back_up() { photon -o json backup --data n1 create safe 2>&1 > backup.json | tee backup.log >&2; }
restore() { photon restore safe --data n1 "$@"; }
# has_data VOLUME
has_data() {
    rm -f actual.raw
    photon vm volume export "$1" actual.raw
    qemu-img compare actual.raw expected.raw
}
serials() { inside "$1" 'cat /sys/block/vd[ab]/serial'; }
identity() {
    eventually inside web true
    serials web
    photon -o json net port show "$(of web '.interfaces[0].port_id')" |
        jq -ce '.port | [.mac_address, .fixed_ips, .security_group_ids] | select(all)'
}
delete_web() {
    photon vm delete web
    photon vm volume delete data
}
has_snapshot() { photon -o json vm snapshot list | jq -e 'length > 0'; }
identity > identity.txt
id=$(of web .id)

echo 'A snapshot interrupts a stalled backup, which starts over.' >&2
"$PHOTON" backup --data n1 create safe 2> backup.log &
backup_pid=$!
# The backup runs in short steps, so that it cannot finish unnoticed.
until kill -STOP $backup_pid && has_snapshot; do
    kill -CONT $backup_pid
    sleep 0.05
done
eventually prints READY photon -o json vm snapshot list
photon vm snapshot create web interruption
kill -CONT $backup_pid
wait $backup_pid
prints 'again' cat backup.log
restore --instance web --as copy
has_data data-copy
eventually prints "$(serials web)" serials copy
[[ $(of copy '.interfaces[0].addresses[0]') != 10.7.0.77 ]]
refused 'already has' restore --instance web --as copy
photon vm delete copy
photon vm volume delete data-copy

echo 'Only changes are read, and the restore replaces the disks of the running instance.' >&2
back_up
photon vm volume grow data 1025M
truncate -s 1025M expected.raw
eventually inside web 'grep -x 2099200 /sys/block/vdb/size'
change 3 1024
on_both 'dd if=/dev/zero of=$disk bs=1M seek=5 count=1 conv=notrunc,fsync'
back_up
prints 'read 2 MiB' cat backup.log
jq -e '.added_bytes | debug < 1.5e6' backup.json
inside web 'echo newer | dd of=/dev/vdb conv=fsync'
refused 'no instance' restore --instance other
refused --yes restore --instance web < /dev/null
restore --instance web --dry-run
prints newer inside web 'head -c 5 /dev/vdb'
restore --instance web --yes
restore --instance web --yes
has_data data
identity | diff identity.txt -
photon -o json vm volume list | jq -e 'length == 2'

echo 'A stopped instance is read again only after it has run.' >&2
photon vm stop web --now
back_up
back_up
prints 'read 0 MiB' cat backup.log
photon vm start web
eventually inside web true
change 7
photon vm stop web --now
back_up

echo 'A deleted instance comes back, from both kinds of backup.' >&2
delete_web
restore --instance web
photon vm start web
[[ $(of web .id) == "$id" ]]
has_data data
identity | diff identity.txt -
photon vm stop web --now
backup=$(photon -o json vm backup create web | jq -r .id)
photon vm backup restore "$backup" twin --off
prints 10.7.0. of twin '.interfaces[0].addresses[0]'
delete_web
photon vm backup restore "$backup" web
has_data data
identity | diff identity.txt -
