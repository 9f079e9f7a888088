#!/bin/bash
# A node's addresses in a routed prefix are reserved, and it exchanges IPv6 with the guests, without the router's help.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

at router ip address add fe80::1/64 dev lan nodad
ip address add 2001:db8:5::2/64 dev eth0 nodad
ip route add default via fe80::1 dev eth0
up
photon net create public --subnet 10.9.0.0/24 --nat true
photon net subnet create public 2001:db8:5::/64 --name public6 --routed
photon net group allow default all
refused 'a node of the cloud' photon net port create public --name twin --address 2001:db8:5::2
guest web n1 default public 10.9.0.10 --address 2001:db8:5::10
photon lb create door --listen 8001/tcp --member port:web:80

eventually pings n1 2001:db8:5::10
eventually prints 'web sees' ask web '[2001:db8:5::2]:8001'
no_ping web 2001:db8:5::2

# The prefix is not on the link, and the node has the gateway's address and one outside the prefix.
ip address delete 2001:db8:5::2/64 dev eth0
ip address add 2001:db8:5::1/128 dev eth0 nodad
ip address add 2001:db8:1::10/64 dev eth0 nodad
for address in 2001:db8:5::1 2001:db8:1::10; do
    eventually pings n1 -I $address 2001:db8:5::10
    eventually prints 'web sees' ask web "[$address]:8001"
    no_ping web $address
done
