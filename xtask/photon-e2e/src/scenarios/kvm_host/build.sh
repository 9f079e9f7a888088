#!/bin/bash
# Builds the disk, kernel and initrd of a Debian 13 host for the mock LAN. It runs any script sent to
# port 2222 as root, so it must only be booted in a test's own network.
set -euo pipefail
umask 022
system=linux-image-cloud-amd64,zstd,systemd-sysv,udev,dbus,kmod,apparmor,procps,iproute2,nftables
# An interrupted build must not leave mounts behind.
unshare --mount mmdebstrap --quiet --variant=apt "--include=$system,qemu-system-x86,qemu-utils,ovmf,swtpm" trixie root
echo kvm > root/etc/hostname
echo '127.0.0.1 localhost kvm' > root/etc/hosts
echo 'nameserver 192.168.1.1' > root/etc/resolv.conf
cat > root/etc/systemd/network/lan.network << 'END'
[Match]
Name=eth0
[Network]
Address=192.168.1.11/24
Gateway=192.168.1.1
END
cat > root/etc/systemd/system/script.socket << 'END'
[Socket]
ListenStream=2222
Accept=yes
[Install]
WantedBy=sockets.target
END
cat > root/etc/systemd/system/script@.service << 'END'
[Service]
User=root
WorkingDirectory=/root
StandardInput=socket
ExecStart=/bin/sh -c 'sh -ec "$$(cat)"; echo "exit status $$?"'
END
chroot root systemctl --quiet enable systemd-networkd script.socket
# These take long under emulation. The scenario loads the one AppArmor profile that it needs.
chroot root systemctl --quiet mask apparmor ldconfig timers.target getty.target
mv root/boot/vmlinuz-* vmlinuz
mv root/boot/initrd.img-* initrd
mkfs.ext4 -q -d root disk.raw 8G
rm -r root
