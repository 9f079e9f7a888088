#!/bin/bash
# A guest boots from a CD, writes a system to its empty disk, and boots from that. A VNC client looks at it.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
mkdir -p cd/isolinux
qemu-img convert guest/disk.qcow2 system
MTOOLS_SKIP_CHECK=1 mcopy -i system ::vmlinuz ::initrd.gz ::syslinux.cfg cd/isolinux
gzip -1 system && echo system.gz | busybox cpio -o -H newc > cd/isolinux/system
sed -i 's/initrd.gz/system,initrd.gz/; s/APPEND/APPEND installer/' cd/isolinux/syslinux.cfg
cp /usr/lib/ISOLINUX/isolinux.bin /usr/lib/syslinux/modules/bios/ldlinux.c32 cd/isolinux
xorriso -as mkisofs -quiet -o installer.iso -b isolinux/isolinux.bin -no-emul-boot -boot-load-size 4 -boot-info-table cd
head -c 4M installer.iso > half.iso
refused 'cut short' photon image import half.iso
photon image import installer.iso
photon vm launch installer box --disk 1G --memory 256M
from_cd() { eventually inside box 'grep -w installer /proc/cmdline'; }
from_disk() { eventually inside box '! grep -w installer /proc/cmdline'; }
from_cd
inside box 'grep -w avx2 /proc/cpuinfo; zcat /system.gz > /dev/vda; sync'
photon vm restart box
from_disk

tenant default
tenant shop
refused 'no instance' as shop vm screen "$(of box .id)"
as default vm screen box --port 5901 --keep &
eventually at pc gvnccapture 127.0.0.1:1 before.png
inside box 'seq 1000 > /dev/tty0'
at pc gvnccapture 127.0.0.1:1 after.png
fails cmp before.png after.png

# The CD is changed while the guest runs, which then reboots by itself.
photon vm update box --boot cdrom
photon vm restart box
from_cd
change_cd() {
    photon vm update box --cdrom "$1"
    eventually of box '.generation == .realized_generation and .reason == ""'
    inside box '(sleep 1; reboot -f) > /dev/null 2>&1 &'
}
change_cd ''
from_disk
change_cd installer
from_cd

refused 'stop the instance' photon vm update box --disk-bus sata
refused 'no CPU model' photon vm update box --cpu-model 'max,x=y'
photon vm stop box
photon vm update box --disk-bus sata --nic e1000 --cpu-model Nehalem --cdrom ''
photon vm start box
from_disk
inside box 'grep Nehalem /proc/cpuinfo; grep 8086100e /proc/bus/pci/devices; ! findfs LABEL=GUEST'
