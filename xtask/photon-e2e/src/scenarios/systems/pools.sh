#!/bin/bash
# Storage pools: a drive of n1, and a share that n1 and n2 both use. The drive is filled, unmounted and removed from the
# configuration, and the share hangs. The share is a FUSE mount, which like NFS has no anonymous files.
# shellcheck source=/dev/null disable=SC2154 # pids is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"

mkdir medium drive exported share
mount -t tmpfs -o size=200M none medium
spawn share bindfs -f exported share
eventually mountpoint share
up
service() { process "$1" 'plasmavmc serve'; }
# restart NODE: `photon up` starts the service again, with the edited configuration.
restart() { kill_and_wait "$(service "$1")"; }
add_pool() { printf '[node.pools.%s]\npath = "%s"\ndisk_gib = 6\n' "$2" "$PWD/$2" >> "$1/config/plasmavmc.toml"; }
# pool_is NODE POOL PROBLEM
pool_is() { photon -o json vm node pools | jq -e "any(.node == \"$1\" and .name == \"$2\" and .problem == \"$3\")"; }
has_files() { (($(find "$2" -type f ! -name .probe | wc -l) == $1)); }
doctor() { photon doctor 2>&1 || true; }
has_data() { eventually prints precious inside "$1" 'head -c 8 /dev/vdb'; }
small=(--memory 128M --no-network)

add_pool n1 share
cp n1/config/plasmavmc.toml without-drive.toml
add_pool n1 drive
restart n1
eventually pool_is n1 share ''
eventually pool_is n1 drive 'is not mounted'
photon image import guest/disk.qcow2 --name small
refused 'accepted: default, drive, share' photon vm volume create data --size 1M --pool typo
refused 'storage pool drive on n1 is not mounted' photon vm launch small web "${small[@]}" --pool drive
[[ -z $(ls drive) ]]
mount --bind medium drive
eventually pool_is n1 drive ''

# Placement, capacity and snapshots.
photon vm volume create data --size 16M --pool drive
photon vm launch small web "${small[@]}" --pool share --volume data
eventually inside web 'echo precious > /dev/vdb; sync'
has_files 1 medium
has_files 1 exported/share@n1
refused 'storage pool drive on n1 has too little disk space' photon vm volume grow data 7G
photon vm snapshot create web before

# A full drive pauses the guest until there is space again.
fails dd if=/dev/zero of=medium/filler bs=1M
eventually pool_is n1 drive 'is full'
eventually prints 'storage pool drive has only 0 MiB free' doctor
refused 'storage pool drive on n1 is full' photon vm launch small other "${small[@]}" --pool drive
inside web '(sleep 1; echo late | dd of=/dev/vdb bs=1M seek=8 conv=fsync && touch /written) > /dev/null 2>&1 &'
eventually of web '.state == "PAUSED"'
rm medium/filler
eventually inside web 'test -e /written'

# A guest that powers itself off releases its vCPUs.
inside web '(sleep 1; poweroff -f) > /dev/null 2>&1 &'
no_cpus_are_reserved() { photon -o json vm node list | jq -e 'all(.reserved.cpus == 0)'; }
eventually no_cpus_are_reserved

# A restore keeps the pools.
backup=$(photon -o json vm backup create web | jq -r .id)
photon vm backup restore "$backup" same --no-network --off
eventually has_files 2 medium

# Without its drive, an instance waits, and no disk is created in its place.
umount drive
photon vm start web --no-wait
eventually prints 'storage pool drive is not mounted' of web .reason
eventually prints 'storage pool drive is not mounted' doctor
spare=$(of same '.volumes[1].volume_id')
photon vm delete same
photon vm volume delete "$spare" --yes
[[ -z $(ls drive) ]]
mount --bind medium drive
has_data web
eventually has_files 1 medium

# A pool that is removed from the configuration keeps its files, and a running guest keeps its disk.
cp without-drive.toml n1/config/plasmavmc.toml
restart n1
eventually pool_is n1 drive 'is not configured'
eventually prints 'storage pool drive has volumes' doctor
has_data web
photon vm stop web --now
refused "not in the node's configuration" photon vm start web
add_pool n1 drive
restart n1
eventually pool_is n1 drive ''
photon vm start web
has_data web
photon vm stop web --now

# A hung share delays only its own instances, even across a restart of the service.
kill -STOP "${pids[share]}"
photon vm start web --no-wait
photon vm launch small local "${small[@]}" --node n1
eventually prints 'storage pool share does not respond' of web .reason
restart n1
eventually photon vm restart local --now
eventually pool_is n1 share 'does not respond'
photon vm delete local
kill -CONT "${pids[share]}"
has_data web
backup=$(photon -o json vm backup create web | jq -r .id)
photon vm stop web --now

# A move between two directories of the share deletes only the source's files.
join 2
add_pool n2 share
restart n2
eventually pool_is n2 share ''
refused 'storage pool drive on n2 is not configured' photon vm move web n2
photon vm delete web
photon vm backup restore "$backup" mover --no-network --pool share --node n1
has_data mover
photon vm move mover n2
eventually has_files 0 exported/share@n1
has_files 2 exported/share@n2
photon vm restart mover --now
has_data mover
photon vm update mover --recovers true
has_replicas() { photon -o json vm volume list | jq -e 'map(select(.copies == ["n1"])) | length == 2'; }
eventually has_replicas
has_files 2 exported/share@n1
photon vm delete mover

for volume in $(photon -o json vm volume list | jq -r '.[].id'); do photon vm volume delete "$volume" --yes; done
eventually has_files 0 medium
eventually has_files 0 exported
photon -o json vm node pools | jq -e 'all(.reserved_gib == 0)'
