# shellcheck shell=sh
# Makes a disk that a computer starts from, out of its KERNEL and the INITRAMFS that is here: one file system without partitions, which the guest
# mounts as well.
set -eu
kernel=$1 arguments=$2
rm -f disk.raw disk.qcow2
truncate -s 64M disk.raw
busybox mkdosfs -n GUEST disk.raw
gzip -1 -n < initramfs > initrd.gz
cat > syslinux.cfg <<END
DEFAULT linux
PROMPT 0
LABEL linux
  KERNEL vmlinuz
  INITRD initrd.gz
  APPEND $arguments
END
export MTOOLS_SKIP_CHECK=1
mcopy -i disk.raw "$kernel" ::vmlinuz
mcopy -i disk.raw initrd.gz syslinux.cfg ::
PATH=$PATH:/usr/sbin syslinux --install disk.raw
qemu-img convert -f raw -O qcow2 disk.raw disk.qcow2
rm disk.raw initrd.gz syslinux.cfg
