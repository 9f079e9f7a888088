#!/bin/bash
# In a new cloud, one command downloads an image from a mirror and launches a guest that `photon vm ssh` reaches.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

mirror_debian
up
photon image catalog update --mirror http://198.51.100.7/
refused 'the catalog has debian:13, ' photon vm launch debian:99 web
refused 'the checksum of ubuntu:24.04 cannot be downloaded' photon vm launch ubuntu:24.04 web

photon vm launch debian:13 web --memory 128M

echo 'Another project gets the same image, but can neither delete it nor choose addresses.' >&2
rm -r mirror/*
tenant shop
as shop vm launch debian:13 --memory 128M --no-network --off
as shop image catalog fetch debian:13
photon -o json image list | jq -e 'length == 1'
refused 'no image' as shop image delete debian:13
refused 'operator' as shop image catalog update --mirror http://198.51.100.7/other
as shop -o json image catalog list | jq -e 'length == 6 and all(.url == "")'

eventually prints web photon vm ssh web -- hostname

echo 'QEMU has its own network and files.' >&2
qemu=$(qemu_of web)
[[ $(readlink "/proc/$qemu/ns/net") != "$(readlink /proc/self/ns/net)" ]]
fails grep -q eth0 "/proc/$qemu/net/dev"
[[ -d /proc/$qemu/root/usr && ! -e /proc/$qemu/root/etc/passwd && ! -e /proc/$qemu/root$PWD/n1 ]]
grep -qx 'Seccomp:.2' "/proc/$qemu/status"

photon -o json image catalog list | jq '.[:1] | .[0].name = "own:1"' > catalog.json
photon -o json image catalog update --file catalog.json | jq -e 'map(.name) == ["own:1"]'
all_records_are_declared n1
photon image delete debian:13
refused 'the catalog has own:1' photon vm launch debian:13 other
