#!/bin/bash
# Backups of a running guest read only changes, unless the bitmap or the last backup cannot be trusted.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
python3 "$(dirname "$0")/holding_proxy.py" &
photon storage bucket create safe
photon -o json storage key create > key.json
jq -r .secret_key key.json > secret
eventually photon vm backup target add slow s3://safe --endpoint http://127.0.0.1:9100 \
    --access-key "$(jq -r .access_key key.json)" --secret-key-file secret
head -c 32M /dev/urandom > expected.raw
photon image import expected.raw --name random
photon image import guest/disk.qcow2 --name small
photon vm volume create data --image random --size 32M
photon vm launch small web --memory 128M --volume data --no-network
id=$(of web .id)
has_replicas() { photon -o json vm volume list | jq -e 'map(select(.copies == ["n2"])) | length == 2'; }
is_ready() { eventually inside web true; }
is_ready

# change MIB...: writes new data at these offsets, in the guest and in expected.raw.
serial=0
change() {
    local script="for mib in $*; do echo $((++serial)) | dd of=\$disk bs=1M seek=\$mib conv=notrunc,fsync; done 2> /dev/null"
    disk=expected.raw sh -ec "$script"
    inside web "disk=/dev/vdb; $script"
}
back_up() { photon -o json vm backup create web --target slow > backup.json; }
# verify CONDITION [FILE]: checks the MiB that the last backup has read, and its restored data.
verify() {
    jq -e ".read_bytes / 1048576 | debug | . $1" backup.json
    photon vm backup restore "$(jq -r .id backup.json)" copy --target slow --no-network --off --machine n1
    rm -f copy.raw
    photon vm volume export "$(of copy '.volumes[1].volume_id')" copy.raw
    qemu-img compare copy.raw "${2:-expected.raw}"
    photon vm delete copy
}
# Starts a backup that is too large for the upload queue, and stalls it.
hold_backup() {
    change {0..27}
    rm -f held
    touch hold
    back_up &
    backup_pid=$!
    eventually test -e held
}
has_no_snapshot() { [[ $(photon -o json vm snapshot list) == '[]' ]]; }

back_up
verify '> 32'

echo 'A stalled target delays no write, and later writes stay out of the backup.' >&2
hold_backup
cp expected.raw before.raw
change 26 27
rm hold
wait "$backup_pid"
verify '== 28' before.raw

echo 'The bitmap survives a restart and a resize.' >&2
photon vm restart web
is_ready
photon vm volume grow data 40M
eventually inside web 'grep -x 81920 /sys/block/vdb/size'
change 39
back_up
verify '== 3'

echo 'It also survives a crash of the service during a backup.' >&2
hold_backup
kill_and_wait "$(ss -Hltnp 'sport = 7205' | grep -oP 'pid=\K\d+' | sort -u)"
fails wait "$backup_pid"
rm hold
eventually has_no_snapshot
change 30
back_up
verify '== 29'

echo 'A snapshot interrupts a backup, which starts over.' >&2
hold_backup
photon vm snapshot create web before
rm hold
wait "$backup_pid"
verify '> 32'

echo 'A rollback, a lost chunk and a crash of QEMU each cause a full read.' >&2
cp expected.raw before.raw
change 31
back_up
photon vm snapshot restore before
cp before.raw expected.raw
is_ready
back_up
verify '> 32'

photon storage object delete "safe/chunks/$id/$(head -c 1M expected.raw | sha256sum | cut -d' ' -f1)"
back_up
verify '> 32'

change 5
kill_and_wait "$(pgrep -f "^[^ ]*qemu-system.*$id")"
is_ready
back_up
verify '> 32'

echo 'The replica has received the writes that were made during a backup.' >&2
photon vm snapshot delete before
join 2
photon vm update web --recovers true
photon vm restart web
is_ready
eventually has_replicas
hold_backup
cp expected.raw before.raw
change 29
refused backup photon vm move web n2
rm hold
wait "$backup_pid"
verify '== 28' before.raw
has_replicas
eventually has_no_snapshot
photon vm move web n2
photon vm volume export data moved.raw
qemu-img compare moved.raw expected.raw

echo 'The proxy is not reachable from n2, so the schedule fails.' >&2
photon vm backup schedule web --every 1d --target slow
doctor() { photon doctor || true; }
eventually prints 'the last scheduled backup has failed: web' doctor
