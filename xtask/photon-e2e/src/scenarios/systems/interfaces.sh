#!/bin/bash
# Networks are attached to and detached from running, stopped, migrated and uncooperative guests.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
photon image import guest/disk.qcow2 --name small
photon vm launch small web --memory 192M
photon net create office --subnet 10.7.0.0/24
guest desk n1 default office 10.7.0.9
join 2
eventually inside web true
has_port() { photon net port list | grep -Fw "$1"; }
answers() { at desk bash -c 'timeout 2 bash -c ": < /dev/tcp/$0/80"' "$1"; }
configure() { eventually inside web 'ip link set eth1 up; udhcpc -i eth1 -s /lease -q -n'; }

photon vm network attach web office,address=10.7.0.5,mac=52:54:00:00:00:05
configure
inside web 'grep 52:54:00:00:00:05 /sys/class/net/eth1/address'
eventually answers 10.7.0.5
photon vm move web n2 --mode live
eventually answers 10.7.0.5

refused 'mac=' photon vm network attach web office,mac=ff:ff:ff:ff:ff:ff
refused '10.7.0.9' photon vm network attach web office,address=10.7.0.9
refused 'port desk' photon vm network attach web --port desk
photon vm pause web
refused 'paused guest' photon vm network detach web office
photon vm resume web
of web '.interfaces | length == 2'
photon vm network detach web office
inside web '! test -e /sys/class/net/eth1'
fails has_port 10.7.0.5
photon vm move web n1 --mode live

# An existing port is kept, and can be attached again.
photon net port create office --name own --address 10.7.0.6
for selector in own 10.7.0.6; do
    photon vm network attach web --port own
    configure
    eventually answers 10.7.0.6
    photon vm network detach web $selector
    has_port 10.7.0.6
done

# A guest that ignores the request loses the link, and holds the port until it stops.
photon vm network attach web office,address=10.7.0.7
configure
eventually answers 10.7.0.7
inside web 'echo disable > /sys/firmware/acpi/interrupts/gpe01'
photon vm network detach web office --no-wait
eventually of web '.reason | test("has not released")'
fails answers 10.7.0.7
has_port 10.7.0.7
photon vm stop web --now
fails has_port 10.7.0.7

photon vm network detach web default
photon vm network attach web office,address=10.7.0.8
photon vm start web
eventually answers 10.7.0.8

# e1000 has no hot plug, even if the record already names virtio for the next start.
photon vm update web --nic e1000
photon vm restart web --now
refused 'stop it first' photon vm network attach web office,address=10.7.0.10
photon vm update web --nic virtio
refused 'restart it first' photon vm network attach web office,address=10.7.0.10
fails has_port 10.7.0.10

tenant shop
as shop vm volume create root --size 1M
as shop vm launch volume:root theirs --memory 64M --no-network --off
refused 'no instance' as shop vm network detach "$(of web .id)" 10.7.0.8
refused 'no network' as shop vm network attach theirs "$(of web '.interfaces[0].network_id')"
refused 'no port' as shop vm network attach theirs --port "$(of web '.interfaces[0].port_id')"

photon vm network detach web office --no-wait
photon vm delete web
fails has_port 10.7.0.8
