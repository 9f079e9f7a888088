#!/bin/bash
# An emulated Debian 13 host installs the package and joins as the node kvm. The databases and the CLI run outside it, at full speed.
# shellcheck source=/dev/null disable=SC2016 # The host expands its own scripts.
. "$(dirname "$0")/../scripts/lan.sh"
export WITHIN=600

# host SCRIPT: runs it as root on the emulated host.
host() {
    local output
    output=$(socat -t 900 - TCP:192.168.1.11:2222,connect-timeout=10 <<< "$1")
    [[ $output == *'exit status 0' ]] || { echo "$1: $output" >&2 && return 1; }
    printf %s "${output%exit status 0}"
}
qemu_pid() { host "pgrep -f '^qemu.*guest=$(of "$1" .id)'"; }
node_has() { photon -o json vm node list | jq -e "any(.name == \"kvm\" and $1)"; }
# import_boot_sector NAME CODE
import_boot_sector() {
    printf %b "$2" > "$1.raw"
    truncate -s 510 "$1.raw"
    printf '\x55\xaa' >> "$1.raw"
    truncate -s 1M "$1.raw"
    photon image import "$1.raw" --name "$1"
}

# Like Ubuntu's profile, this one allows none of PlasmaVMC's files unless a local rule does.
cat > usr.bin.swtpm << 'END'
include <tunables/global>
profile swtpm /usr/bin/swtpm {
  include <abstractions/base>
  include <abstractions/openssl>
  include <local/usr.bin.swtpm>
  /usr/bin/swtpm mr,
}
END
tar -chf files.tar photon.deb usr.bin.swtpm
qemu-img create -q -f qcow2 -F raw -b debian/disk.raw host.qcow2
at router sh -ec 'ip tuntap add to-kvm mode tap; ip link set to-kvm master lan up'
spawn emulator nsenter --net=/run/netns/router qemu-system-x86_64 -nodefaults -display none -serial stdio \
    -machine q35 -accel tcg -cpu max -m 3G -kernel debian/vmlinuz -initrd debian/initrd \
    -append 'root=/dev/vda rw console=ttyS0 quiet no_timer_check mitigations=off net.ifnames=0' \
    -drive if=virtio,file=host.qcow2,cache=unsafe -drive if=virtio,file=files.tar,format=raw \
    -nic tap,ifname=to-kvm,script=no,downscript=no,model=virtio-net-pci -device virtio-rng-pci

up
photon image import guest/disk.qcow2 --name small
# KVM cannot run code in video memory: jmp 0xa000:0.
import_boot_sector faulty '\xea\x00\x00\x00\xa0'
# Prints the hypervisor's interface: mov eax, 0x40000001; cpuid; mov dx, 0x3f8; (out dx, al; shr eax, 8) until zero; cli; hlt.
import_boot_sector interface '\x66\xb8\x01\x00\x00\x40\x0f\xa2\xba\xf8\x03\xee\x66\xc1\xe8\x08\x75\xf9\xfa\xf4'

eventually host 'test -c /dev/kvm'
host 'tar -xf /dev/vdb; mv usr.bin.swtpm /etc/apparmor.d; dpkg -i photon.deb'
host "photon up --install --join $(join_token)"
eventually node_has true
echo "auto: $(photon -o json vm node list | jq -r '.[] | select(.name == "kvm") | .accelerator_reason')" >> notes
# The result of auto depends on the emulator's speed.
host "sed -i '/^\[node\]/a accelerator = \"kvm\"' /etc/photon/plasmavmc.toml; systemctl restart plasmavmc"
eventually node_has '.accelerator == "kvm" and .accelerator_reason == "set in the configuration" and (.is_dead | not)'

photon vm launch small web --memory 128M --node kvm
address=$(of web '.interfaces[0].addresses[0]')
guest client n1 default default "${address%.*}.200"
identity() { at client curl -fsS -m 30 "$address/cgi-bin/who"; }
eventually prints web identity
booted=$(identity)
pid=$(qemu_pid web)
prints kvm-vcpu host "ls -l /proc/$pid/fd"
prints "vhost-$pid" host "cat /proc/$pid/task/*/comm"
prints /plasmavmc/ host "cat /proc/$pid/cgroup"
(($(host "ps -o uid= $pid") > 0))

host 'systemctl stop plasmavmc'
prints "$booted" identity
host 'systemctl start plasmavmc'
eventually prints 'Hypervisor detected: KVM' inside web dmesg
prints "$booted" identity
[[ $(qemu_pid web) == "$pid" ]]
photon vm stop web
prints 'switched off' photon vm log web

photon vm launch faulty faulty --memory 64M --no-network --node kvm
eventually prints 'restarted, because the guest exited: KVM internal error. Suberror' of faulty .reason
photon vm delete faulty

photon vm launch interface windows --os windows --memory 64M --no-network --node kvm
eventually prints 'Hv#1' photon vm log windows
photon vm delete windows

photon vm launch interface tpm --firmware uefi --tpm --memory 128M --no-network --node kvm
prints 'swtpm (enforce)' host 'cat /proc/$(pgrep -x swtpm)/attr/current'
host 'grep -w $(pgrep -x swtpm) /proc/locks; test -s /var/lib/photon/plasmavmc/volumes/*.tpm'
photon vm delete tpm

host 'dpkg --remove photon; test ! -s /etc/apparmor.d/local/usr.bin.swtpm'
