#!/bin/busybox sh
# shellcheck shell=dash
# The first process of a small computer that is a machine of PrismNET: does whatever it is told at port 7700.
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t bpf bpf /sys/fs/bpf
modprobe -a virtio_pci virtio_net veth vxlan tun sch_ingress cls_bpf
ip link set lo up
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
# The process listens on loopback, as its configuration says, and QEMU forwards what comes for that.
echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet
export PATH=/programs:/bin
exec nc -ll -p 7700 -e sh
