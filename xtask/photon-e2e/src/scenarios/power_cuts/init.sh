#!/bin/busybox sh
# shellcheck shell=dash
# The first process of a small computer: runs PROGRAM with the disk mounted at FOLDER. Its arguments come from the kernel's.
folder=$1
shift
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
modprobe -a virtio_pci virtio_blk virtio_net
ip link set lo up
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
# The program listens on loopback, as its configuration says, and QEMU forwards what comes for that.
echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
mkdir -p "$folder"
mount -t ext4 /dev/vda "$folder"
# For a terminal, it would colour its log.
"$@" 2>&1 | cat
