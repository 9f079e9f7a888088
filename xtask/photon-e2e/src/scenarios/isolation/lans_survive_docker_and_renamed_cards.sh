#!/bin/bash
# Guests keep their LAN, NAT and forwarded ports when cards go down, get other names or join a bridge beside Docker.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

problems() { photon net show "$1" 2>&1 || true; }
# configure INTERFACE ADDRESS
configure() { ip link set "$1" up && ip address replace "$2/24" dev "$1" && ip route replace default via 192.168.1.1; }
# check_guests NODE_ADDRESS
check_guests() {
    eventually prints 'nas sees' ask pc "$(ipv4_of nas):80"
    eventually prints "pc sees $1" ask app 192.168.1.20:80
    eventually prints 'app sees 198.51.100.7' ask far "$1:8080"
}

mkdir -p /run/wireguard
mount -t tmpfs none /run/wireguard
start_router
serve pc 80
at router ip link add to-spare up type veth peer name eth1 netns n1
up
photon net create home --lan
photon net create lab --lan eth1
photon net create shop --subnet 10.1.0.0/24 --nat true
photon net group allow default all
lan_guest nas n1 default home
lan_guest bench n1 default lab
lease nas
guest app n1 default shop 10.1.0.10
photon net forward add app 8080:80
check_guests 192.168.1.10
prints ,UP ip link show eth1

# The node's own card stays down, and then gets its IPv6 address from the router again.
ip link set eth0 down
ip -4 address flush dev eth0
ip address add 192.168.1.10/32 dev lo
eventually prints 'ip link set eth0 up' problems home
omits ,UP ip link show eth0
configure eth0 192.168.1.10
ip address delete 192.168.1.10/32 dev lo
eventually ipv6_of n1
check_guests 192.168.1.10

# The node starts with another address, and other names for its cards.
photon net encryption on
prints 'from 192.168.1.10' ip rule
stop n1 TERM
ip -4 address flush dev eth0
ip link set eth0 down name enp1s0
ip link set eth1 down name enp2s0
configure enp1s0 192.168.1.30
start n1 "$PHOTON" up --data n1 --address 192.168.1.30
check_guests 192.168.1.30
eventually prints 'from 192.168.1.30' ip rule
eventually omits 'from 192.168.1.10' ip rule
eventually prints 'photon net update NETWORK --lan eth1,n1=INTERFACE' problems lab
photon net update lab --lan eth1,n1=enp2s0
eventually fails prints 'net update' problems lab
prints ,UP ip link show enp2s0

# The card joins a bridge. Docker then passes bridged frames to iptables, and drops what is forwarded.
ip link add br0 type bridge
ip -4 address flush dev enp1s0
ip link set enp1s0 master br0
configure br0 192.168.1.30
photon net access uplink n1 br0
check_guests 192.168.1.30
eventually omits PROMISC ip link show enp1s0
echo 1 | tee /proc/sys/net/bridge/bridge-nf-call-ip{,6}tables /proc/sys/net/ipv4/ip_forward
for program in iptables ip6tables; do $program --policy FORWARD DROP; done
check_guests 192.168.1.30
lan_guest later n1 default home
lease later
eventually ipv6_of later
eventually pings pc "$(ipv6_of later)"
