#!/bin/bash
# On a node's only card, guests get their addresses from the router, and can pass neither as the node nor as each other.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

start_router
serve n1 22
serve far 80
up
tenant shop
refused operator as shop net create home --lan
refused eth9 photon net create home --lan eth9
photon net create home --lan
refused home as shop net port create home --name two
photon net update home --projects shop
lan_guest one n1 default home
lan_guest two n1 shop home
lease one
lease two
one=$(ipv4_of one)
two=$(ipv4_of two)
grep -F "$(at one ip -j link show eth0 | jq -r '.[0].address') $one " router.leases
prints "far sees $one" ask one 198.51.100.7:80
eventually prints "$one" photon net port show one
[[ $(ipv4_of n1) == 192.168.1.10 ]]

# Security groups decide for the LAN, the node and other guests.
for client in pc n1 two; do fails connects $client "$one:80"; done
photon net group allow default all
prints 'one sees 192.168.1.20' ask pc "$one:80"
prints 'one sees 192.168.1.10' ask n1 "$one:80"
prints "one sees $two" ask two "$one:80"
photon lb create door --listen 8001/tcp --member port:one:80
eventually prints 'one sees' ask pc 192.168.1.10:8001

eventually ipv6_of one
eventually ipv6_of pc
pings pc "$(ipv6_of one)"
eventually prints "$(ipv6_of one)" photon net port show one

nsenter --net=/run/netns/one /usr/bin/python3 -c "
import signal, zeroconf
service = zeroconf.ServiceInfo('_http._tcp.local.', 'one._http._tcp.local.', 80, server='one.local.', parsed_addresses=['$one'])
zeroconf.Zeroconf(['$one']).register_service(service)
signal.pause()" &
eventually prints "$one" at pc /usr/bin/python3 -c "
import zeroconf
print(zeroconf.Zeroconf(['192.168.1.20']).get_service_info('_http._tcp.local.', 'one._http._tcp.local.').parsed_addresses())"

# The node is closed, also at its link-local address and to broadcasts.
nsenter --net=/run/netns/n1 socat TCP6-LISTEN:23,fork PIPE &> /dev/null &
nsenter --net=/run/netns/n1 socat -u UDP4-RECV:9 CREATE:broadcasts &
link_local="[$(ip -j -6 address show eth0 scope link | jq -r '[.[0].addr_info[].local | values][0]')%eth0]:23"
eventually connects pc "$link_local"
for address in 192.168.1.10:22 "[$(ipv6_of n1)]:23" "$link_local"; do fails connects two "$address"; done
broadcast() { at "$1" socat -u - UDP4-DATAGRAM:192.168.1.255:9,broadcast <<< "$1"; }
broadcast two
broadcast pc
eventually grep pc broadcasts
fails grep two broadcasts
prints 'one sees' ask two 192.168.1.10:8001

# sends_from ADDRESS: whether the router receives what the guest two sends from that address.
nsenter --net=/run/netns/router socat -u UDP6-RECV:7 CREATE:received &
sends_from() {
    local to=192.168.1.1 from=$1 options=()
    [[ $1 != *:* ]] || { to='[2001:db8:1::1]' && from="[$1]" && options=(nodad); }
    at two ip address add "$1" dev eth0 "${options[@]}" || exit
    at two socat -u - "UDP-SENDTO:$to:7,bind=$from" <<< "from $1." || exit
    at two ip address delete "$1" dev eth0 2> /dev/null
    at two socat -u - UDP-SENDTO:192.168.1.1:7 <<< "after $1."
    eventually grep -F "after $1." received || exit
    grep -F "from $1." received
}
eventually prints :7 at router ss -Hlun
eventually ipv6_of two
pings two 192.168.1.1
pings two 2001:db8:1::1
for address in 192.168.1.10 "$one" 192.168.1.20 "$(ipv6_of one)" "$(ipv6_of n1)"; do fails sends_from "$address"; done
sends_from 2001:db8:1::77
refused operators as shop net port update two --allow-address 192.168.1.50
photon net port update two --project shop --allow-address 192.168.1.50
sends_from 192.168.1.50

photon lb delete door --cascade --yes
photon net port delete one --yes
as shop net port delete two --yes
photon net delete home --yes
eventually omits PROMISC ip link show eth0
prints 'n1 sees' ask pc 192.168.1.10:22
