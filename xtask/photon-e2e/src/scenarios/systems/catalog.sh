#!/bin/bash
# In a new cloud, one command downloads an image from a mirror and launches a guest that `photon vm ssh` reaches.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

mirror_debian
up
photon image catalog update --mirror http://198.51.100.7/
refused 'the catalog has debian:13, ' photon vm launch debian:99 web
refused 'the checksum of ubuntu:24.04 cannot be downloaded' photon vm launch ubuntu:24.04 web
refused 'the catalog has debian:13, debian:12;' photon vm launch debian web

photon vm launch debian:13 web --memory 128M
[[ $(of web '.volumes[0].size_bytes') == $((10 << 30)) ]]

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

echo 'A program that has started is not run again, whether it times out or its agent restarts.' >&2
refused 'did not run' photon vm exec web -- /missing
refused 'outcome of sleep in instance web is unknown' photon vm exec web --timeout 1s -- sleep 30
head -c 17M /dev/zero > large
refused 'the input is too large' photon vm exec web --stdin -- true < large
# shellcheck disable=SC2016 # The guest expands the variables.
restart='echo once >> /runs; agent=$(tr "\0" " " < /proc/$PPID/cmdline); kill $PPID; sleep 2; $agent'
refused 'outcome of sh in instance web is unknown' photon vm exec web -- sh -c "$restart"
[[ $(photon vm exec web -- cat /runs) == once ]]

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
