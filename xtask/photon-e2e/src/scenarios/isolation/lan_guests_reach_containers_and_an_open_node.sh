#!/bin/bash
# Guests reach a macvlan on their node's card, and the node hears their multicast only while it is open.
export CARDS=plain
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

# announce NAMESPACE WORD: whether the node has heard such an mDNS datagram.
announce() { at "$1" socat -u - UDP4-DATAGRAM:224.0.0.251:5353 <<< "$2" && grep -x "$2" heard; }

start_router
serve n1 22
up
photon net create home --lan
photon net group allow default all
lan_guest nas n1 default home
lease nas
nas=$(ipv4_of nas)

namespace box
ip link add box0 link eth0 netns box type macvlan mode bridge
at box sh -ec 'ip link set box0 name eth0 up; ip address add 192.168.1.53/24 dev eth0'
serve box 53
prints "box sees $nas" ask nas 192.168.1.53:53
prints 'nas sees 192.168.1.53' ask box "$nas:80"
prints 'box sees 192.168.1.20' ask pc 192.168.1.53:53
eventually ipv6_of box
eventually ipv6_of nas
pings nas "$(ipv6_of box)"
fails connects nas 192.168.1.10:22

# The container moves to another host, with its MAC address.
mac=$(at box ip -j link show eth0 | jq -r '.[0].address')
at box ip link delete eth0
at router ip link add to-box master lan up type veth peer name eth0 address "$mac" netns box
at box sh -ec 'ip link set eth0 up; ip address add 192.168.1.53/24 dev eth0'
pings box "$nas"
prints "box sees $nas" ask nas 192.168.1.53:53

nsenter --net=/run/netns/n1 socat -u UDP4-RECV:5353,ip-add-membership=224.0.0.251:eth0 CREATE:heard &
eventually announce pc ready
fails announce nas closed
photon net access open
eventually announce nas open
photon net access close
fails announce nas closed
eventually announce pc last
fails grep closed heard
