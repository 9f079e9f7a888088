#!/bin/bash
# An emulated Debian 13 host installs the package and runs guests under KVM. It is too slow for a whole cloud,
# so it runs only the units of PrismNET and PlasmaVMC, with embedded stores. The CLI runs outside it.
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
    photon vm volume import "$1.raw" "$1"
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
# This cloud only provides certificates.
start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 --tls-san 192.168.1.11
stop n1 TERM
sed -E '/^(flaredb|flashdns|lightningstor|fiberlb|chainfire)_/d; s/192.168.1.10/192.168.1.11/' n1.toml > emulator.toml
mkdir config
cp n1/pki/{ca.crt,tokens.toml,{prismnet,plasmavmc}-1.*} config
# configure SERVICE PORT
configure() {
    cat > "config/$1.toml" << END
data_dir = "/var/lib/$1"
server.listen = "0.0.0.0:$2"
server.request_timeout_ms = 60000
tls = { cert = "/etc/photon/$1-1.crt", key = "/etc/photon/$1-1.key", ca = "/etc/photon/ca.crt" }
auth = { cluster = "photon", tokens_file = "/etc/photon/tokens.toml" }
metadata = { backend = "embedded", data_dir = "/var/lib/$1/metadata" }
node.name = "kvm"
END
}
configure prismnet 7204
configure plasmavmc 7205
# The result of auto would depend on the emulator's speed.
printf '%s\n' 'node.accelerator = "kvm"' 'networks.api = "https://192.168.1.11:7204"' >> config/plasmavmc.toml
tar -b 2048 -chf files.tar photon.deb usr.bin.swtpm config
qemu-img create -q -f qcow2 -F raw -b debian/disk.raw host.qcow2
at router sh -ec 'ip tuntap add to-kvm mode tap; ip link set to-kvm master lan up'
# The disabled CPU and kernel features are very slow to emulate.
spawn emulator nsenter --net=/run/netns/router qemu-system-x86_64 -nodefaults -display none -serial stdio \
    -machine q35 -accel tcg -cpu max,erms=off,fsrm=off,la57=off,smap=off -m 3G \
    -kernel debian/vmlinuz -initrd debian/initrd \
    -append 'root=/dev/vda rw console=ttyS0 quiet no_timer_check mitigations=off init_on_alloc=0 norandmaps net.ifnames=0' \
    -drive if=virtio,file=host.qcow2,cache=unsafe -drive if=virtio,file=files.tar,format=raw \
    -nic tap,ifname=to-kvm,script=no,downscript=no,model=virtio-net-pci -device virtio-rng-pci

eventually host 'test -c /dev/kvm'
host 'tar -b 2048 -xf /dev/vdb; mv usr.bin.swtpm /etc/apparmor.d; dpkg --force-unsafe-io -i photon.deb'
host 'mv config/* /etc/photon; chown -R photon /etc/photon; systemctl start prismnet plasmavmc'
eventually photon net list
eventually node_has '.accelerator == "kvm" and .accelerator_reason == "set in the configuration"'

photon vm volume import guest/disk.qcow2 small
photon net create default --subnet 10.1.0.0/24
photon vm launch volume:small web --memory 128M --node kvm
address=$(of web '.interfaces[0].addresses[0]')
host 'ip netns add client'
photon net port create default --name client
photon net plug client --namespace client --node kvm
identity() {
    host "ip netns exec client timeout 30 bash -ec \
        'exec <> /dev/tcp/$address/80; printf \"GET /cgi-bin/who HTTP/1.0\r\n\r\n\" >&0; tail -1'"
}
# Polling would slow the boot down.
timeout $WITHIN grep -m 1 'ready: web' < <(photon vm log web --follow)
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

# KVM cannot run code in video memory: jmp 0xa000:0.
import_boot_sector faulty '\xea\x00\x00\x00\xa0'
photon vm launch volume:faulty faulty --memory 64M --no-network --node kvm
eventually prints 'restarted, because the guest exited: KVM internal error. Suberror' of faulty .reason
photon vm delete faulty

# Prints the hypervisor's interface:
# mov eax, 0x40000001; cpuid; mov dx, 0x3f8; (out dx, al; shr eax, 8) until zero; cli; hlt.
import_boot_sector interface '\x66\xb8\x01\x00\x00\x40\x0f\xa2\xba\xf8\x03\xee\x66\xc1\xe8\x08\x75\xf9\xfa\xf4'
photon vm launch volume:interface windows --os windows --memory 64M --no-network --node kvm
eventually prints 'Hv#1' photon vm log windows
photon vm delete windows

photon vm launch volume:interface tpm --firmware uefi --tpm --memory 128M --no-network --node kvm
prints 'swtpm (enforce)' host 'cat /proc/$(pgrep -x swtpm)/attr/current'
host 'grep -w $(pgrep -x swtpm) /proc/locks; test -s /var/lib/plasmavmc/volumes/*.tpm'
photon vm delete tpm

host 'dpkg --remove photon; test ! -s /etc/apparmor.d/local/usr.bin.swtpm'
