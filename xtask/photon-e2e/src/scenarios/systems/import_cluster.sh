#!/bin/bash
# A tenant imports through one node to another: Linux, UEFI variables, single volumes, interruptions and large disks.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/archives.sh"

up
eventually prints n1 photon vm node list
qemu-img convert guest/disk.qcow2 linux.raw
head -c 8M /dev/urandom > data.raw
printf '%s\n' 'name: web' 'memory: 192' 'scsihw: virtio-scsi-pci' 'net0: virtio=BC:24:11:00:00:01' > web.conf
make_vma web.conf scsi0=linux.raw scsi1=data.raw > web.vma
# tools NODE: the process IDs of its disk tools, found by their open files. A tool that outlives its service counts too.
tools() {
    local pid
    for pid in $(pgrep 'qemu-(nbd|img)'); do
        if [[ -n $(find "/proc/$pid/fd" -lname "$PWD/$1/*" 2> /dev/null) ]]; then echo "$pid"; fi
    done | grep .
}
service() { process "$1" 'plasmavmc serve'; }
is_clean() { [[ -z $(inventory) ]] && fails tools n2; }

# anonymous_kib PID...
anonymous_kib() {
    local pid
    for pid; do cat "/proc/$pid/status" 2> /dev/null || true; done | awk '/^RssAnon/ { sum += $2 } END { print sum + 0 }'
}
# measure LABEL: imports stdin, and checks the total memory of the CLI, the tools and the service's growth.
measure() {
    local server base used peak=0
    server=$(service n1)
    base=$(anonymous_kib "$server")
    "$PHOTON" vm import - large --off --no-network --node n1 <&0 &
    importer=$!
    while kill -0 $importer 2> /dev/null; do
        # shellcheck disable=SC2046 # A list of numbers.
        used=$(($(anonymous_kib $importer "$server" $(tools n1 || true)) - base))
        peak=$((used > peak ? used : peak))
        sleep 0.1
    done
    wait $importer
    echo "$1: $((peak / 1024)) MiB of memory" >> notes
    ((peak < 128 * 1024))
    qemu-img compare -U large.raw "n1/plasmavmc/volumes/$(of large '.volumes[0].volume_id').qcow2"
    photon vm delete large
}
head -c 256M /dev/urandom > large.raw
truncate -s 2G large.raw
cat data.raw >> large.raw
make_vma web.conf scsi0=large.raw scsi1=data.raw | zstd -1 | measure 'a VMA of 2 GiB with 272 MiB of data'
make_ova large.raw data.raw | measure 'the same as an OVA'
rm large.raw wiki-*

join 2
tenant default
tenant lab
eventually prints n2 photon vm node list

# Starts an import, and holds back the end of its input.
start_import() {
    rm -f pipe && mkfifo pipe
    "$PHOTON" vm import pipe --node n2 &> import.log &
    importer=$!
    exec 3> pipe
    head -c -1M web.vma >&3
    eventually tools n2
}
finish_import() {
    tail -c 1M web.vma >&3 || true
    exec 3>&-
    wait $importer
}
start_import
kill_and_wait $importer
fails finish_import
eventually is_clean

mkdir pool
printf '[node.pools.second]\npath = "%s"\nrequire_mount = false\n' "$PWD/pool" >> n2/config/plasmavmc.toml
start_import
kill_and_wait "$(service n2)"
fails finish_import
eventually is_clean
has_pool() { photon -o json vm node pools | jq -e 'any(.name == "second" and .problem == "")'; }
eventually has_pool
eventually at n2 bash -c ': > /dev/tcp/192.168.1.11/7205'
as default vm volume import data.raw data --pool second
prints .qcow2 find pool
volume_equals data data.raw

# The name is taken during the upload, so the commit fails after the files were published.
start_import
photon vm launch volume:data web --off --no-network
before=$(inventory)
fails finish_import
prints 'already has an instance' cat import.log
[[ $(inventory) == "$before" ]]
photon vm delete web
photon vm volume delete data

qemu-img create -qf qcow2 -b "$PWD/data.raw" -F raw overlay.qcow2
qemu-img create -qf qcow2 huge.qcow2 60T
refused 'backing file' as lab vm volume import overlay.qcow2 bad
refused 'too little disk space' as lab vm volume import huge.qcow2 bad
photon project limit lab --volume-space 100G
refused 'volume quota' as lab vm volume import huge.qcow2 bad
refused 'photon vm import' as lab vm volume import web.vma bad
refused damaged as lab vm volume import <(head -c 1M guest/disk.qcow2) bad
refused 'no project' as lab vm import web.vma --project default
refused 'no network' as lab vm import web.vma --network missing
eventually is_clean

# An imported instance is an ordinary one: it is replicated, moved and backed up.
has_data() { eventually prints "$(md5sum < data.raw)" inside "$1" 'md5sum < /dev/vdb'; }
gzip -1 < web.vma | as default vm import - --node n2 --recovers
has_data web
prints bc:24:11:00:00:01 inside web 'cat /sys/class/net/eth0/address'
refused bc:24:11:00:00:01 photon vm import web.vma copy
eventually of web '.reason == ""'
photon vm move web n1
photon vm backup create web
has_data web
photon vm delete web

make_ova linux.raw data.raw | as default vm import - --memory 192M --disk-bus virtio --firmware uefi --off --recovers
for firmware in secure-boot bios; do
    photon vm start wiki
    eventually of wiki '.reason == ""'
    photon vm stop wiki --now
    photon vm update wiki --firmware $firmware
done
photon vm start wiki
has_data wiki
photon vm delete wiki

# The variables differ from the defaults of plain UEFI, and are padded as on LVM.
variables=/usr/share/OVMF/OVMF_VARS_4M.ms.fd
cp $variables efi.raw
truncate -s 4M efi.raw tpm.raw
printf '%s\n' 'memory: 256' 'bios: ovmf' 'efidisk0: local:0,efitype=4m' 'tpmstate0: local:1,version=v2.0' > uefi.conf
make_vma uefi.conf efidisk0=efi.raw sata0=data.raw tpmstate0-backup=tpm.raw | photon vm import - uefi --off --pool second
of uefi '.hardware.firmware == "UEFI" and .hardware.has_tpm and (.volumes | length) == 1'
volume_equals "$(photon -o json vm volume list | jq -r '.[] | select(.description == "UEFI variables").id')" $variables
photon vm start uefi
eventually prints BdsDxe photon vm log uefi
photon vm delete uefi
eventually is_clean
