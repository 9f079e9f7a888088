#!/bin/bash
# The problems of full, broken and hung disks. All views show the same list, and a restart announces nothing.
# shellcheck source=/dev/null disable=SC2154 # `repository` is rounds.sh's.
. "$(dirname "$0")/rounds.sh"

metrics() { curl -fsS http://127.0.0.1:7306/metrics; }
status() { photon status 2>&1 || true; }
list_problems() {
    curl -sS --cacert n1/pki/ca.crt -H "Authorization: Bearer $(cat "$1")" --json '{}' \
        https://192.168.1.10:7206/photon.cloud.v1.Problems/ListProblems
}
has_started() { list_problems n1/pki/admin.token | jq -e '.voters == 1 and (.is_starting | not)'; }
restart_node() {
    photon down --data n1
    up
}

fill_disk() {
    fails fallocate --length 3G n1/filler
    fails dd if=/dev/zero of=n1/rest bs=4k
}
free_disk() {
    jq -e '.[0].check == "disk" and all(.fix | contains("node recover") | not)' doctor.json
    fails grep 'node recover' webhook.jsonl
    prints 'error: n1: ' status
    prints 'kind="disk",subject="n1",severity="error"} 1' metrics
    rm -f n1/filler n1/rest
}
unmount_disks() {
    mv d2/extents d2.away
    mv d4/extents d4.away
}
mount_disks() {
    rm -rf d2/extents d4/extents
    mv d2.away d2/extents
    mv d4.away d4/extents
}
damage_disk() {
    mv d3/extents/id id
    echo damaged > d3/extents/id
}
# These take a process and a directory in its data directory. The restart closes the files that it has open.
make_read_only() {
    mount --bind -o ro "n1/$1/$2" "n1/$1/$2"
    restart "$1"
}
make_writable() { umount --lazy "n1/$1/$2"; }
# FlareDB's log moves to a FUSE mount, which hangs while its process is stopped.
hang_log() {
    local dir=n1/flaredb-1/raft/log
    photon down --data n1
    bindfs -f $dir $dir &
    pids[log]=$!
    eventually prints fuse stat --file-system --format %T $dir
    up
    photon project limit default --db-space 16M
    photon db create leases --size 1M
    photon db record put leases holder one --ttl 1h
    kill -STOP "${pids[log]}"
}
add_absent_pool() { configure plasmavmc node.pools.fast "path = \"$PWD/pool\"\nrequire_mount = false"; }

truncate -s 3G disk
mkfs.ext4 -q -m 0 disk
mkdir n1 d1 d2 d3 d4
mount -o loop disk n1
export LIGHTNINGSTOR__DISKS__ACCEPT=unchecked
export LIGHTNINGSTOR__DISKS__FOLDERS="[\"$PWD/d1\", \"$PWD/d2\", \"$PWD/d3\", \"$PWD/d4\"]"
up
add_channels
eventually disks_are_settled 4
mkdir objects
# Each is stored on three of the four disks, so a quarter of them are lost when only one disk is left.
head -c 2M /dev/urandom | split --bytes 20000 - objects/large-
# Small objects are stored in FlareDB.
head -c 850000 /dev/urandom | split --bytes 8000 - objects/small-
photon storage bucket create files
photon storage object put --recursive objects files/

echo 'A project member sees no problems.'
tenant shop
prints permission_denied list_problems shop.token
as shop -o json doctor | jq -e 'all(.check == "skipped" or .check == "quorum")'

echo 'The dashboard and the alerts use exported metrics.'
grep -rho 'photon_join_[a-z_]*' "$repository/nix/monitoring" | sort -u | while read -r name; do
    eventually prints "# TYPE $name " metrics
done

echo 'Neither a start nor a restart is announced, and standing problems keep their time.'
eventually grep -q '"backup"' webhook.jsonl
backup_since() { photon -o json doctor | jq -e '.[] | select(.check == "backup").since_unix_ms'; }
since=$(backup_since)
restart_node
eventually has_started
[[ $(backup_since) == "$since" ]]
jq -se 'all(.event == "began" and .severity == "warning" and (.kind | IN("backup", "quorum", "accelerator")))
    and length == (unique_by(.kind) | length)' webhook.jsonl

echo 'Without a control component, doctor runs the checks itself.'
signal photon-join STOP
refused 'photon logs photon-join' "$PHOTON" --timeout-s 3 doctor
signal photon-join CONT

round full
photon status --wait-s 90
round storage
round files
round hung
