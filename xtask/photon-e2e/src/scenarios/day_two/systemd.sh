#!/bin/bash
# The Debian package under real systemd, with umask 027, a second disk and a storage pool.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"

cp -a debian/root root
cp -L photon.deb guest/disk.qcow2 root/root
mkdir -m 750 disk2 pool
# As udev would.
echo 'z /dev/net/tun 0666' > root/etc/tmpfiles.d/tun.conf
boot() {
    # A new boot finds no programs in the kernel.
    mount -t bpf bpf /sys/fs/bpf
    spawn container env SYSTEMD_NSPAWN_API_VFS_WRITABLE=network systemd-nspawn --directory root --machine "photon-$$" --boot --register=no --keep-unit \
        --console=passive --private-network --resolv-conf=off --link-journal=no --capability=CAP_BPF,CAP_PERFMON --system-call-filter=bpf \
        --bind /sys/fs/bpf --bind "$PWD/disk2:/mnt/disk2" --bind "$PWD/pool:/mnt/pool"
    eventually inside 'systemctl is-active multi-user.target'
}
# shellcheck disable=SC2154 # It is common.sh's.
init() { pgrep -x systemd -P "${pids[container]}"; }
trap '[[ ! -v pids[container] ]] || kill -KILL "$(init)"' EXIT
inside() { nsenter --all --target "$(init)" env -i HOME=/root PATH=/usr/sbin:/usr/bin bash -ec "cd; umask 027; $1"; }

boot
inside 'dpkg -i photon.deb; test -e /usr/share/doc/photon/docs/operations/install.md; photon up --install'
printf '[disks]\naccept = "folders"\nfolders = ["/var/lib/photon/lightningstor", "/mnt/disk2"]\n' >> root/etc/photon/lightningstor.toml
printf '[node.pools.second]\npath = "/mnt/pool"\ndisk_gib = 5\nrequire_mount = false\n' >> root/etc/photon/plasmavmc.toml
inside 'photon up --install
    photon dns zone create example.org
    photon storage bucket create kept; head -c 100000 /dev/urandom > object; photon storage object put object kept/one
    photon image import disk.qcow2 --name small; photon vm launch small web --memory 128M --pool second
    photon net group allow default tcp:80 --from hosts; photon lb create site --listen 80 --member instance:web:80'
works() {
    inside 'photon status --wait-s 90; photon storage object get kept/one - | cmp - object; photon logs flashdns | grep serving'
    eventually prints hostmaster inside 'dig +short @127.0.0.1 -p 5300 SOA example.org'
    eventually prints web inside 'curl -fsS -m5 127.0.0.1/cgi-bin/who'
    # The site is down until its guest has booted and passed the health checks.
    eventually inside 'photon doctor'
}
works
prints 2 inside 'photon storage disk list | grep -c https'
ls pool/second@*/*.qcow2

# An upgrade keeps the guest; a reboot shuts it down and starts it again.
first=$(inside 'curl -fsS 127.0.0.1/cgi-bin/who')
prints 'still runs the old program' inside 'dpkg -i photon.deb'
eventually prints 'still runs the old program' inside 'photon doctor'
inside 'photon up --install'
eventually prints "$first" inside 'curl -fsS -m5 127.0.0.1/cgi-bin/who'

# So does a new address, which needs neither `photon down` nor `--install`.
inside 'ip link add lan up type bridge'
for address in 192.168.1.10 192.168.1.11; do
    inside "ip -4 address flush lan; ip address add $address/24 dev lan"
    # A busy port is refused before the services stop.
    inside "systemd-run --unit squatter --socket-property ListenStream=$address:9000 true"
    refused 9000 inside "photon up --address $address"
    inside 'systemctl is-active flashdns && systemctl stop squatter.socket'
    inside "photon up --address $address"
    eventually prints $address inside 'photon node list'
    eventually prints "$first" inside 'curl -fsS -m5 127.0.0.1/cgi-bin/who'
done
stop container TERM
boot
inside 'ip link add lan up type bridge; ip address add 192.168.1.12/24 dev lan; photon up --address 192.168.1.12'
works
prints 'switched off' inside 'photon vm log web'

inside 'apt-get purge -y photon'
refused '' inside "pgrep -af '^[^ ]*(qemu-system|/photon/bin/)'"
inside 'find /etc/systemd/system' > units.txt
if grep -E 'photon|flaredb|plasmavmc' units.txt; then exit 1; fi
inside 'ip link; nft list tables; ls /sys/fs/bpf' > kernel.txt
if grep -E 'prismnet|fiberlb|: pn' kernel.txt; then exit 1; fi
inside 'test -e /var/lib/photon/pki/sealing.toml'
stop container TERM
