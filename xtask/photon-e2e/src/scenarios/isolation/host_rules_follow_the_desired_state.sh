#!/bin/bash
# NAT rules, connection entries and card settings follow the guests, also if they change while the node is down.
# shellcheck source=/dev/null disable=SC2016 # For socat's shell.
. "$(dirname "$0")/../scripts/lan.sh"

# echo_udp NAMESPACE PORT: answers with its name.
echo_udp() { nsenter "--net=/run/netns/$1" socat "UDP4-RECVFROM:$2,fork" "SYSTEM:read -r _; echo $1" & }
# The client always has the same source port.
is_answered_by() { prints "$1" at far sh -c 'echo | socat -t1 - UDP:192.168.1.11:5060,sourceport=5060'; }
forward_chain() { at n2 iptables --list-rules FORWARD | sed 1d | paste -sd' '; }
traces() {
    at n2 sh -c 'nft list tables; iptables --list-rules; ip link show eth0; cat /proc/sys/net/ipv4/conf/eth0/forwarding' |
        grep -E '^2$|prismnet|pnh2|PROMISC'
}

up
namespace n2
at n2 sh -c 'echo 0 > /proc/sys/net/ipv4/ip_forward'
cable n2 11
at n2 iptables --append FORWARD -j REJECT
up_at n2 --name n2 --join "$(join_token)"
eventually prints n2 photon net node list
serve far 80
photon net create shop --subnet 10.1.0.0/24 --nat true
photon net create home --lan
photon net group allow default all
guest pbx n2 default shop 10.1.0.10
guest other n2 default shop 10.1.0.11
photon lb create inner --subnet shop --listen 80/tcp --member port:pbx:80
echo_udp pbx 5060
eventually ask pbx 198.51.100.7:80

# The client began before the forward, continues while the guest is detached, and ends at the node's own server.
fails is_answered_by pbx
photon net forward add pbx 5060/udp
WITHIN=20 eventually is_answered_by pbx
photon net unplug pbx
echo_udp n2 5060
server=$!
WITHIN=20 eventually is_answered_by n2
photon net plug pbx --namespace pbx --node n2
WITHIN=20 eventually is_answered_by pbx
photon net forward remove pbx 5060/udp
WITHIN=20 eventually is_answered_by n2
kill_and_wait $server
photon net forward add pbx 5060/udp 8080:80

# The operator's later rules apply to forwarded ports too.
at n2 sh -ec 'iptables --delete FORWARD -j REJECT; iptables --append FORWARD -s 192.168.1.20 -j DROP'
eventually prints 'DROP -A FORWARD -i pnh20000ffe -j ACCEPT -A FORWARD -o pnh20000ffe' forward_chain
fails ask pc 192.168.1.11:8080
prints 'pbx sees' ask far 192.168.1.11:8080
at n2 iptables --delete FORWARD -s 192.168.1.20 -j DROP

# A restart interrupts no guest.
nsenter --net=/run/netns/other ping -n -i 0.05 198.51.100.7 > pings &
pinger=$!
eventually grep -q 'icmp_seq=2 ' pings
stop n2 KILL
up_at n2
guest late n2 default shop 10.1.0.12
kill $pinger
awk -F'[= ]' '/bytes from/ && $6 != ++count { exit 1 }' pings

# Docker starts while the node is down.
stop n2 TERM
namespace container
at n2 sh -ec 'echo 1 > /proc/sys/net/ipv4/ip_forward; iptables --policy FORWARD DROP
    ip link add docker0 up type veth peer name eth0 netns container; ip address add 172.17.0.1/16 dev docker0
    iptables --insert FORWARD -i docker0 -j ACCEPT; iptables --insert FORWARD -o docker0 -j ACCEPT
    iptables -t nat --append POSTROUTING -s 172.17.0.0/16 -j MASQUERADE
    iptables -t nat --append PREROUTING -p tcp --dport 8081 -j DNAT --to-destination 172.17.0.2:80'
at container sh -ec 'ip link set eth0 up; ip address add 172.17.0.2/16 dev eth0; ip route add default via 172.17.0.1'
serve container 80
eventually prints 'far sees' ask container 198.51.100.7:80
prints 'container sees' ask pc 192.168.1.11:8081
prints 'far sees' ask other 198.51.100.7:80

# Everything is deleted while the node is down, and a client keeps its connection entry alive.
is_answered_by pbx
at n2 sh -c 'echo 2 > /proc/sys/net/ipv4/conf/eth0/forwarding'
photon lb delete inner --cascade --yes --no-wait
for port in pbx other late; do photon net port delete $port --yes --no-wait; done
for network in shop home; do eventually photon net delete $network --yes --no-wait; done
up_at n2
echo_udp n2 5060
WITHIN=20 eventually is_answered_by n2
eventually fails traces
