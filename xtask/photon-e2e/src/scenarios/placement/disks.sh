# shellcheck shell=bash
# Small disks and objects for nodes on the mock LAN.

# LightningSTOR leaves this much of each disk free.
RESERVED_MIB=1024

# small_disk NODE MIB: mounts the disk of the node that starts next.
small_disk() {
    mkdir "$1.disk"
    mount -t tmpfs -o "size=$((RESERVED_MIB + $2))m,mode=700" none "$1.disk"
    export LIGHTNINGSTOR__DISKS__FOLDERS="[\"$PWD/$1.disk\"]"
}

# leave_free MIB NODE...: takes the rest of each node's disk with the file `filler`.
leave_free() {
    local node free_bytes
    for node in "${@:2}"; do
        free_bytes=$(df --output=avail -B1 "$node.disk" | tail -1)
        fallocate --length $((free_bytes - ((RESERVED_MIB + $1) << 20))) "$node.disk/filler"
    done
}

upload_objects() {
    mkdir objects
    head -c 32M /dev/urandom | split --bytes 512K - objects/
    photon storage bucket create files
    photon storage object put --recursive objects files/
}

# status_is FILTER
status_is() { photon -o json storage status | jq -e "., ($1)"; }
is_protected() { status_is '.data_bytes > 0 and .failures_tolerated == 2 and .degraded_bytes + .moving_bytes == 0'; }
