#!/bin/bash
# Builds debian.qcow2 from Debian's packages: systemd, netplan and cloud-init as in its cloud images, for BIOS, UEFI and Secure Boot.
set -euo pipefail
packages=systemd-sysv,udev,dbus,systemd-resolved,netplan.io,cloud-init,openssh-server,sudo,qemu-guest-agent,e2fsprogs,iproute2
mmdebstrap --quiet --variant=apt "--include=$packages,linux-image-cloud-amd64,grub-pc-bin,grub-efi-amd64-signed,shim-signed" trixie root
echo 'LABEL=root / ext4 rw 0 1' > root/etc/fstab
rm root/etc/ssh/ssh_host_*
echo uninitialized > root/etc/machine-id
chroot root systemctl --quiet enable systemd-networkd
mkdir -p root/boot/grub
# The last two options of the kernel are for emulated CPUs.
cat > root/boot/grub/grub.cfg << 'END'
search --set --label root
loadfont /usr/share/grub/ascii.pf2
terminal_output gfxterm
linux /vmlinuz root=LABEL=root console=ttyS0 quiet mitigations=off systemd.default_device_timeout_sec=600
initrd /initrd.img
boot
END

truncate -s 2G disk.raw
printf '%s\n' start=2048,size=64M,type=ef start=133120,type=83,bootable | sfdisk -q disk.raw
# GRUB's boot sector looks for its core in the next sector.
dd status=none conv=notrunc if=root/usr/lib/grub/i386-pc/boot.img of=disk.raw bs=440 count=1
chroot root grub-mkimage -O i386-pc -o /boot/core.img -p '(hd0,msdos2)/boot/grub' biosdisk part_msdos ext2 normal search linux all_video gfxterm
dd status=none conv=notrunc if=root/boot/core.img of=disk.raw seek=1
esp=(-i disk.raw@@1M)
mformat "${esp[@]}" -T 131072 -h 64 -s 32 ::
mmd "${esp[@]}" ::EFI ::EFI/BOOT ::EFI/debian
mcopy "${esp[@]}" root/usr/lib/shim/shimx64.efi.signed ::EFI/BOOT/BOOTX64.EFI
mcopy "${esp[@]}" root/usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed ::EFI/BOOT/grubx64.efi
mcopy "${esp[@]}" root/boot/grub/grub.cfg ::EFI/debian
mkfs.ext4 -qF -L root -d root -E offset=$((65 << 20)) disk.raw 1983M
qemu-img convert -f raw -O qcow2 disk.raw debian.qcow2
rm -r root disk.raw
