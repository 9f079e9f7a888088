#!/bin/bash
# From two nodes: a second address, a container with its own MAC address, a subnet behind a guest, and VRRP over IPv6.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

up
join 2
photon net create shop --subnet 10.1.0.0/24,2001:db8:2::/64 --nat true
photon net group allow default all
guest one n1 default shop 10.1.0.10 --address 2001:db8:2::10 --allow-address 10.1.0.50 --allow-address 10.8.0.0/24 \
    --allow-address 10.1.0.51=02:42:00:00:00:51 --allow-address 2001:db8:2::100
guest two n2 default shop 10.1.0.11 --address 2001:db8:2::11 --allow-address 2001:db8:2::100
guest client n1 default shop 10.1.0.20 --address 2001:db8:2::20

at one ip address add 10.1.0.50/24 dev eth0
namespace box
at one ip link add eth1 link eth0 address 02:42:00:00:00:51 netns box type macvlan
at box sh -ec 'ip link set eth1 up; ip address add 10.1.0.51/24 dev eth1; ip route add default via 10.1.0.1'
for sender in client two; do
    pings $sender 10.1.0.50
    pings $sender 10.1.0.51
done
pings box 198.51.100.7

namespace vpn
at one sh -ec 'ip link add in up type veth peer name eth0 netns vpn; ip address add 10.8.0.1/24 dev in
    echo 1 > /proc/sys/net/ipv4/ip_forward'
at vpn sh -ec 'ip link set eth0 up; ip address add 10.8.0.2/24 dev eth0; ip route add default via 10.8.0.1'
photon net subnet update shop --route 10.8.0.0/24=10.1.0.10
pings vpn 10.1.0.11
pings vpn 198.51.100.7

# vrrp GUEST PRIORITY
vrrp() {
    printf '%s\n' 'vrrp_instance shared {' 'interface eth0' 'virtual_router_id 7' "priority $2" 'virtual_ipaddress {' \
        2001:db8:2::100/64 '}' '}' > "$1.conf"
    nsenter "--net=/run/netns/$1" socat TCP6-LISTEN:81,fork "SYSTEM:echo $1,nofork" &
    nsenter "--net=/run/netns/$1" keepalived --dont-fork --log-console --no-syslog --vrrp -f "$PWD/$1.conf" -p "$PWD/$1.pid" \
        -r "$PWD/$1-vrrp.pid" &> "$1.log" &
}
vrrp one 100
eventually prints one ask client '[2001:db8:2::100]:81'
vrrp two 200
eventually prints two ask client '[2001:db8:2::100]:81'
eventually omits 2001:db8:2::100 at one ip address
