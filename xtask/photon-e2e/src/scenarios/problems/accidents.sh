#!/bin/bash
# An administrator breaks a host by accident, in one way after another. `photon doctor` names each cause, and is
# content once it is undone.
# shellcheck source=/dev/null disable=SC2016,SC2034 # `accident` evaluates its arguments.
. "$(dirname "$0")/rounds.sh"

names() { doctor_says "any(.check == \"$1\" and (.found | contains(\"$2\")))"; }
missed=0
# accident KIND TEXT CAUSE REPAIR
accident() {
    echo "== $3" >&2
    eval "$3"
    WITHIN=25 eventually names "$1" "$2" || missed=$((missed + 1))
    eval "$4"
    eventually doctor_says 'all(.level == "warning" and .check != "version")'
}
hide() { mount --bind /dev/null "$(realpath "$1")"; }
show() { umount "$1"; }

[[ ! -e /dev/kvm ]] || mount --bind /dev/null /dev/kvm
cp "$PHOTON" program
start n1 ./program up --data n1 --name n1 --address 192.168.1.10
import_writer
photon vm launch writer off --memory 64M --no-network
photon vm stop off --now
off_disk=$(echo n1/plasmavmc/volumes/*.qcow2)
photon vm launch writer web --memory 64M
bios=$(realpath /usr/share/seabios/bios-256k.bin)
library=$(realpath "$(ldd "$(command -v qemu-system-x86_64)" | awk '/libpixman/ { print $3 }')")
tool=$(command -v qemu-img)

accident restart 'cannot be run' 'chmod -x program' 'chmod +x program'
accident restart 'fiberlb-1.key' 'mv n1/pki/fiberlb-1.key key' 'mv key n1/pki/fiberlb-1.key'
accident restart 'ca.key is missing' 'mv n1/pki/ca.key key' 'mv key n1/pki/ca.key'
accident restart 'machine.json is damaged' 'cp n1/machine.json saved; echo "{" > n1/machine.json' 'cp saved n1/machine.json'
accident restart 'plasmavmc.toml' 'mv n1/config/plasmavmc.toml saved' 'mv saved n1/config/plasmavmc.toml'
accident restart 'Read-only' 'mount --bind -o ro n1/flashdns n1/flashdns' 'umount -l n1/flashdns'
accident restart 'missing or empty' 'mount -t tmpfs none n1/chainfire-1' 'umount -l n1/chainfire-1'
accident qemu 'BIOS' 'mount -t tmpfs none "${bios%/*}"' 'umount "${bios%/*}"'
accident qemu 'libpixman' 'hide "$library"' 'show "$library"'
accident qemu 'qemu-img' 'hide "$tool"' 'show "$tool"'
accident qemu '/dev/net/tun' 'mount -t tmpfs none /dev/net' 'umount /dev/net'
accident volume-missing 'is missing on node n1' 'mv "$off_disk" saved' 'mv saved "$off_disk"'
echo "missed: $missed" > notes
((missed == 0))
