#!/bin/bash
# Two VLANs on the nodes' only cards. A guest that may do so serves DHCP in one of them, to a guest on another node.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

start_router
up
join 2
tenant shop
type_guide 'A VLAN trunk'
refused 'unused LAN' photon net create again --lan eth0 --vlan 20
refused cameras as shop net port create cameras --name stranger
nsenter --net=/run/netns/router tcpdump --immediate-mode -lnei to-n1 vlan > tagged 2> tcpdump.log &
eventually grep listening tcpdump.log

lan_guest gateway n1 default office --allow-address 10.20.0.1
lan_guest desk n2 shop office
lan_guest camera n2 default cameras --allow-address 10.20.0.9
photon net group allow default all
at gateway ip address add 10.20.0.1/24 dev eth0
at camera ip address add 10.20.0.9/24 dev eth0
serve_dhcp gateway eth0 10.20.0.100,10.20.0.199
fails lease desk 2
refused operators as shop net port update desk --dhcp-server true
photon net port update gateway --dhcp-server true
lease desk
prints "gateway sees $(ipv4_of desk)" ask desk 10.20.0.1:80
eventually grep 'vlan 20, .* 10.20.0.1.80 >' tagged

no_ping camera 10.20.0.1
eventually grep 'vlan 30, .* who-has 10.20.0.1' tagged
at pc ip address add 10.20.0.8/24 dev eth0
no_ping pc 10.20.0.1
fails lease camera 2
# The node has no address in these VLANs.
at camera ip route add 192.168.1.0/24 dev eth0
photon net access open
for node in 10 11; do no_ping camera 192.168.1.$node; done
