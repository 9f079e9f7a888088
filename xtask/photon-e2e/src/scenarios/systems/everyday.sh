#!/bin/bash
# Clones, free page reporting, deletion protection, and the order and timeouts of a node's shutdown and start.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

resident_mib() { awk '/^VmRSS/ { print int($2 / 1024) }' "/proc/$1/status"; }
is_below() { (($(resident_mib "$1") < $2)); }
# In hundredths of a second since the host's boot.
started_at() { cut -d' ' -f22 "/proc/$(qemu_of "$1")/stat"; }

up
photon image import guest/disk.qcow2 --name small
import_writer
photon net create shop --subnet 10.1.0.0/24
photon net group create web
photon vm volume create data --size 16M --deletion-protection
refused 'volume data has deletion protection' photon vm volume delete data
photon vm launch small web --memory 384M --network shop,group=web --volume data --deletion-protection
refused 'instance web has deletion protection' photon vm delete web
eventually inside web 'echo original | dd of=/dev/vdb conv=fsync'

echo 'The guest returns the memory that it frees.' >&2
qemu=$(qemu_of web)
inside web 'mkdir /ram; mount -t tmpfs -o size=200m ram /ram; dd if=/dev/zero of=/ram/file bs=1M count=180'
full_mib=$(resident_mib "$qemu")
inside web 'rm /ram/file'
eventually is_below "$qemu" $((full_mib - 100))

echo 'A clone has all disks, and a name and an address of its own.' >&2
refused 'already has an instance' photon vm clone web web
photon vm clone web copy --memory 128M
eventually prints 'copy original' inside copy 'echo "$(hostname) $(head -n 1 /dev/vdb)"'
[[ $(of copy '.interfaces[0].addresses[0]') != "$(of web '.interfaces[0].addresses[0]')" ]]
photon -o json net port list | jq -e 'map(select(.name == "web" or .name == "copy").security_group_ids) | length == 2 and .[0] == .[1]'
inside copy 'echo changed | dd of=/dev/vdb conv=fsync'
prints original inside web 'head -n 1 /dev/vdb'
photon vm delete copy
photon vm launch writer uefi --memory 64M --no-network --firmware uefi --off
photon vm clone uefi uefi-copy --off --disk 2M
of uefi-copy '.hardware.firmware == "UEFI" and .volumes[0].size_bytes == 2097152 and .interfaces == []'
eventually omits backup photon vm snapshot list

echo 'These guests ignore the power button, so each takes its whole timeout.' >&2
photon vm update web --deletion-protection false
photon vm delete web
photon vm launch writer first --memory 64M --no-network --start-order 1 --start-delay 5s --shutdown-timeout 4s
photon vm launch writer second --memory 64M --no-network --start-order 2 --start-delay 3s
photon vm launch writer last --memory 64M --no-network --shutdown-timeout 3s
photon vm update second --shutdown-timeout 2s
timeout 30 "$PHOTON" vm restart second
order=$(for instance in last second first; do of $instance .id; done)
stopping_at=$SECONDS
photon down --data n1
((SECONDS - stopping_at >= 8 && SECONDS - stopping_at < 50))
[[ $(grep -oP 'instance \K\S+(?= did not shut down)' n1.log) == "$order" ]]
up
eventually qemu_of last
(($(started_at second) - $(started_at first) >= 500 && $(started_at last) - $(started_at second) >= 300))
