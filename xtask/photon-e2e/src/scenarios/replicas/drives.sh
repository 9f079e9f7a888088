# shellcheck shell=bash
# Drives for the pool `fast`, and checks of an instance's snapshots. A drive is a FUSE mount of memory, so that it can
# fail, hang and return.
# shellcheck disable=SC2154 # `pids` is common.sh's.

# new_drive NODE: the node that starts next with `use_drive` has it.
new_drive() {
    mkdir "$1.medium" "$1.drive"
    mount -t tmpfs -o size=1G none "$1.medium"
    # Nodes have mount namespaces of their own, which must see later mounts.
    mount --bind --make-shared "$1.drive" "$1.drive"
    mount_drive "$1"
}
use_drive() { export PLASMAVMC__NODE__POOLS__FAST__PATH=$PWD/$1.drive PLASMAVMC__NODE__POOLS__FAST__DISK_GIB=20; }
mount_drive() {
    bindfs -f "$1.medium" "$1.drive" &
    pids[$1.drive]=$!
    eventually prints fuse stat --file-system --format %T "$1.drive"
}
# Every request fails from now on, also on open files.
kill_drive() { kill_and_wait "${pids[$1.drive]}"; }
unmount_drive() { umount --lazy "$1.drive"; }
revive_drive() {
    unmount_drive "$1"
    mount_drive "$1"
}
fill_drive() { mount -o "remount,size=$(df --output=used -k "$1.medium" | tail -1 | tr -d ' ')k" "$1.medium"; }
free_drive() { mount -o remount,size=1G "$1.medium"; }
# pool_is NODE PROBLEM_PATTERN
pool_is() {
    photon -o json vm node pools | jq -e "., any(.node == \"$1\" and .name == \"fast\" and (.problem | test(\"$2\")))"
}

# snapshot_is NAME FILTER
snapshot_is() { photon -o json vm snapshot list | jq -e "., any(.name == \"$1\" and ($2))"; }
snapshot_is_protected() { snapshot_is "$1" '.protection == "PROTECTED"'; }
snapshot_id() { photon -o json vm snapshot list | jq -er ".[] | select(.name == \"$1\").id"; }
doctor() { photon doctor 2>&1 || true; }
