#!/bin/bash
# What `vm show` says of a guest that cannot boot, holds a volume, panics, or has no room to write.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
mount -t tmpfs -o size=32m,mode=700 volumes n1/plasmavmc/volumes
photon vm volume create empty --size 1M
photon vm launch volume:empty blank --memory 64M --no-network
eventually prints 'nothing to boot' of blank .reason
for n in {1..16}; do photon vm volume create "v$n" --size 64M; done
for n in {1..15}; do photon vm volume attach "v$n" blank; done
refused '16 volumes' photon vm volume attach v16 blank
photon vm volume detach v1 --no-wait
eventually prints 'has not released' of blank .reason
refused 'in use' photon vm volume delete v1
photon vm stop blank --now
photon vm volume delete v1

photon image import guest/disk.qcow2 --name small
photon vm launch small web --memory 128M --no-network --volume v16
eventually inside web 'modprobe pvpanic-mmio'
inside web '(sleep 1; echo c > /proc/sysrq-trigger) > /dev/null 2>&1 &'
eventually prints panicked of web .reason
eventually inside web true

inside web '(yes | dd of=/dev/vdb bs=1M count=40 iflag=fullblock conv=fsync && touch /written) > /dev/null 2>&1 &'
eventually of web '.state == "PAUSED" and (.reason | contains("disk is full"))'
mount -o remount,size=128m n1/plasmavmc/volumes
eventually of web '.state == "RUNNING"'
eventually inside web 'test -e /written'

inside web 'date -s 2001-01-01'
photon vm pause web
photon vm resume web
eventually inside web 'test "$(date +%Y)" != 2001'
