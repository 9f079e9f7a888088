#!/bin/bash
# An external network in a LAN that has other devices, while the cloud grows to two hosts and loses one.
export CARDS=filtering
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

export PRISMNET__NODE__PHYSICAL__LAN=eth0
pings() { at "$1" ping -n -c1 -w5 "${@:2}"; }
up
serve far 80
photon dns zone create example.org
photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.200-192.168.1.210
photon net create shop --subnet 10.1.0.0/24
photon net router create r1 --subnet shop --external lan --external-address 192.168.1.200
guest one n1 default shop 10.1.0.10 --allow-address 10.1.0.100 --allow-address 10.244.1.0/24
guest client n1 default shop 10.1.0.20
photon net group allow default all
refused 192.168.1.10 photon net floating-ip create --address 192.168.1.10
pings pc 192.168.1.200

# Connections through source NAT outlive a join.
at far socat TCP-LISTEN:7,fork,backlog=64 PIPE &> /dev/null &
eventually at client socat -u /dev/null TCP:198.51.100.7:7
for n in {1..12}; do
    { echo before && until [[ -e joined ]]; do sleep 0.5; done && echo after; } | at client socat -t9 - TCP:198.51.100.7:7 > "echo$n" &
    eventually grep before "echo$n"
done
join 2
guest two n2 default shop 10.1.0.11 --allow-address 10.1.0.100
eventually ask two 198.51.100.7:80
touch joined
for n in {1..12}; do eventually grep after "echo$n"; done

# Datagrams that are too large for the network are fragmented, unless they forbid it.
photon net floating-ip create --port two --address 192.168.1.201 --dns-name www.example.org
eventually prints 192.168.1.201 dig +short @192.168.1.10 -p 5300 www.example.org
for bytes in 1460 3000; do pings far -M dont -s $bytes 192.168.1.201; done
refused 'mtu = 1450' pings pc -M 'do' -s 1460 192.168.1.201

# Next hops: a guest, and a second gateway in the LAN.
at one ip address add 10.244.1.5/32 dev lo
at two ip route add 10.244.1.0/24 via 10.1.0.10
pings two 10.244.1.5
at pc ip address add 172.20.0.1/32 dev lo
photon net router update r1 --route 172.20.0.0/16=192.168.1.20
pings client 172.20.0.1

# keepalived moves an address between guests on two hosts.
vrrp() {
    printf '%s\n' 'vrrp_instance shared {' 'interface eth0' 'virtual_router_id 7' "priority $2" 'virtual_ipaddress {' 10.1.0.100/24 '}' '}' > "$1.conf"
    at "$1" keepalived --dont-fork --log-console --no-syslog --vrrp -f "$PWD/$1.conf" -p "$PWD/$1.pid" -r "$PWD/$1-vrrp.pid" &> "$1.log" &
}
vrrp one 100
eventually prints 'one sees' ask client 10.1.0.100:80
vrrp two 200
eventually prints 'two sees' ask client 10.1.0.100:80
eventually omits 10.1.0.100 at one ip address

# IPv6 is routed, not translated.
at router ip address add 2001:db8:1::1/64 dev lan nodad
photon net subnet create lan 2001:db8:1::/64 --gateway 2001:db8:1::1 --name lan6
photon net create six --subnet 2001:db8:2::/64
photon net router connect r1 six
guest six n2 default six 2001:db8:2::10
ip address add 2001:db8:1::10/64 dev eth0 nodad
at router ip route add 2001:db8:2::/64 via 2001:db8:1::10
eventually pings six 2001:db8:1::1
guest direct n2 default lan 192.168.1.205 --address 2001:db8:1::205
at pc ip address add 2001:db8:1::20/64 dev eth0 nodad
pings pc 2001:db8:1::205

# The LAN learns of a move from a gratuitous ARP: the router's entry does not expire here.
at router sh -c 'echo 3600000 > /proc/sys/net/ipv4/neigh/lan/base_reachable_time_ms && ip neighbour flush dev lan'
prints 'two sees' ask far 192.168.1.201:80
at router ip link set to-n2 down
began=${EPOCHREALTIME/./}
photon net floating-ip move 192.168.1.201 one --no-wait
pings far -i 0.05 -w 60 192.168.1.201
echo "a floating IP that left a dead host answered after $(((${EPOCHREALTIME/./} - began) / 1000)) ms" >> notes
eventually prints 'one sees' ask client 10.1.0.100:80
photon net floating-ip release 192.168.1.201 --yes --no-wait
eventually prints NXDOMAIN dig @192.168.1.10 -p 5300 www.example.org
