#!/bin/busybox sh
# shellcheck shell=dash
# The VM's first process: loads the eBPF object $1, names its programs, and powers off.
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t bpf bpf /sys/fs/bpf
/programs/bpftool prog loadall "$1" /sys/fs/bpf/programs 2>&1 | tail -n 20
for program in /sys/fs/bpf/programs/*; do
    echo "Linux $(uname -r | cut -d . -f 1,2) has loaded ${program##*/}"
done
poweroff -f
