#!/bin/bash
# Nodes are closed through routers, floating IPs and IPv6 too, including one that joins later.
export PRISMNET__NODE__PHYSICAL__LAN=eth0 CARDS=filtering
# shellcheck source=/dev/null
. "$(dirname "$0")/nodes_common.sh"

join 2
serve n2 22
is_closed 192.168.1.11 22
is_closed 198.19.255.253 22
is_open 192.168.1.11 5300
photon net access block 198.51.100.0/24
is_closed 198.51.100.7 80
photon net access unblock 198.51.100.0/24
nft flush table ip prismnet
is_open 198.51.100.7 80
fails connects pc 172.30.0.2 2049

as shop net subnet create shop 10.2.0.0/24 --name spare
as shop lb create door --listen 8001/tcp --member 10.2.0.5:80@spare --check none
is_open 192.168.1.11 8001
refused "load balancer's member" as shop net subnet delete spare --yes
as shop lb delete door --cascade --yes
as shop net subnet delete spare --yes

# The operator turns the node into a router.
echo 1 > /proc/sys/net/ipv4/ip_forward
eventually connects pc 172.30.0.2 2049

as shop net update shop --nat false
photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.200-192.168.1.210 --projects ''
refused 'may use' as shop net router create r1 --subnet shop --external lan
photon net update lan --projects shop
as shop net router create r1 --subnet shop --external lan
as shop net router update r1 --route 172.30.0.0/24=192.168.1.10
check_paths() {
    is_open 198.51.100.7 80
    is_open 192.168.1.11 9000
    is_closed 192.168.1.10 22
    is_closed 192.168.1.11 22
    is_closed 172.30.0.2 2049
}
check_paths
floating=$(as shop -o json net floating-ip create --port web | jq -r .address)
check_paths
as shop net group allow default all
for node in n1 n2; do prints 'web sees' ask $node "$floating:80"; done
prints 'closed to guests' photon net trace --project shop web 192.168.1.11 22

at router ip address add 2001:db8:1::1/64 dev lan nodad
ip address add 2001:db8:1::10/64 dev eth0 nodad
at n2 ip address add 2001:db8:1::11/64 dev eth0 nodad
at n2 ip route add 2001:db8:2::/64 via 2001:db8:1::10
at n2 socat TCP6-LISTEN:23,fork PIPE &> /dev/null &
photon net subnet create lan 2001:db8:1::/64 --gateway 2001:db8:1::1 --name lan6
as shop net subnet create shop 2001:db8:2::/64 --name six
photon net router connect --project shop r1 six
as shop net port update web --address 10.1.0.10,2001:db8:2::10
eventually explains false 2001:db8:1::11 23
photon net access allow nodes tcp:23
is_open '[2001:db8:1::11]' 23
photon net access disallow nodes tcp:23
is_closed '[2001:db8:1::11]' 23
