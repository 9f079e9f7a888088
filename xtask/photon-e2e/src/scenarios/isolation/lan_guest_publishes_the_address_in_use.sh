#!/bin/bash
# A guest moves from DHCP to a static address and back. Its record follows, and a refused address is reported.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

is_published() { [[ $(photon net port show nas | grep -o -m1 '192\.168\.1\.[0-9]*' | head -1) == "$1" ]]; }
tunnel() { photon net connect nas 80 < /dev/null; }
why() { photon net why 192.168.1.20 "$1" 80 || true; }

start_router
up
photon net create home --lan
photon net group allow default all
lan_guest nas n1 default home
lease nas
leased=$(ipv4_of nas)
eventually is_published "$leased"
photon lb create door --listen 8001/tcp --member port:nas:80

at nas sh -ec 'ip -4 address flush dev eth0; ip address add 192.168.1.5/24 dev eth0; ip route add default via 192.168.1.1'
no_ping nas 192.168.1.1
fix='net port update nas --allow-address 192.168.1.5'
eventually prints "$fix" why nas
prints "$fix" why 192.168.1.5
prints "$fix" photon net show home
photon -o json net port show nas | jq -e '.findings[0].is_well == false'
is_published "$leased"

# The guest sends nothing by itself, and has only one of its allowed addresses.
photon net port update nas --allow-address 192.168.1.4,192.168.1.5
fails prints refused why nas
eventually is_published 192.168.1.5
prints 'nas sees' tunnel
eventually prints 'nas sees' ask pc 192.168.1.10:8001
prints 'reaches nas' why nas

at nas sh -ec 'ip -4 address flush dev eth0; ip address add 192.168.1.4/24 dev eth0'
eventually is_published 192.168.1.4

at nas ip -4 address flush dev eth0
lease nas
eventually is_published "$leased"
prints 'nas sees' tunnel
