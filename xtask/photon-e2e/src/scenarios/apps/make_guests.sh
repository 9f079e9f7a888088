#!/bin/bash
# Builds two guests from Debian 13's packages, which trust the CA of the mock registry:
#
# - bare.qcow2 has neither Docker nor the guest agent, like Debian's cloud image. packages/ is a mirror with both.
# - docker.qcow2 has them already.
set -euo pipefail
base=systemd-sysv,udev,dbus,systemd-resolved,netplan.io,cloud-init,cloud-guest-utils,openssh-server,sudo,e2fsprogs,fdisk,iproute2
additions='qemu-guest-agent docker.io docker-cli docker-compose unattended-upgrades'

# make_disk NAME
make_disk() {
    truncate -s 2G disk.raw
    echo start=2048,type=83,bootable | sfdisk -q disk.raw
    # GRUB's boot sector looks for its core in the next sector.
    dd status=none conv=notrunc if=root/usr/lib/grub/i386-pc/boot.img of=disk.raw bs=440 count=1
    dd status=none conv=notrunc if=root/boot/core.img of=disk.raw seek=1
    mkfs.ext4 -qF -L root -d root -E offset=$((1 << 20)) disk.raw 2047M
    qemu-img convert -f raw -O qcow2 disk.raw "$1.qcow2"
    rm disk.raw
}

mmdebstrap --quiet --variant=apt --dpkgopt=force-unsafe-io "--include=$base,ca-certificates,linux-image-cloud-amd64,grub-pc-bin" \
    --customize-hook="chroot \"\$1\" apt-get install -qy --download-only --no-install-recommends $additions" \
    --customize-hook="mkdir packages && cp \"\$1\"/var/cache/apt/archives/*.deb packages" trixie root
for package in packages/*.deb; do
    # A file name with an epoch would need escaping in a URL.
    file=${package//%/_}
    [[ $file == "$package" ]] || mv "$package" "$file"
    dpkg-deb --field "$file"
    printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' "${file#*/}" "$(stat -c %s "$file")" "$(sha256sum < "$file" | cut -c-64)"
done > packages/Packages
echo 'deb [trusted=yes] http://deb.debian.org/packages ./' > root/etc/apt/sources.list

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=registry \
    -addext subjectAltName=DNS:registry-1.docker.io -keyout registry.key -out registry.crt
cp registry.crt root/usr/local/share/ca-certificates
chroot root update-ca-certificates
echo 'LABEL=root / ext4 rw 0 1' > root/etc/fstab
rm root/etc/ssh/ssh_host_*
echo uninitialized > root/etc/machine-id
ln -sf ../run/systemd/resolve/stub-resolv.conf root/etc/resolv.conf
chroot root systemctl --quiet enable systemd-networkd
mkdir -p root/boot/grub
# These spare an emulated CPU.
echo 'ssh_genkeytypes: [ed25519]' > root/etc/cloud/cloud.cfg.d/keys.cfg
cat > root/boot/grub/grub.cfg << 'END'
search --set --label root
linux /vmlinuz root=LABEL=root console=ttyS0 quiet mitigations=off systemd.default_device_timeout_sec=600
initrd /initrd.img
boot
END
chroot root grub-mkimage -O i386-pc -o /boot/core.img -p '(hd0,msdos1)/boot/grub' biosdisk part_msdos ext2 normal search linux
make_disk bare

cp -r packages root/tmp
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
chroot root sh -c 'DEBIAN_FRONTEND=noninteractive dpkg --install --skip-same-version /tmp/packages/*.deb'
rm -r root/tmp/packages root/usr/sbin/policy-rc.d
make_disk docker
rm -r root
