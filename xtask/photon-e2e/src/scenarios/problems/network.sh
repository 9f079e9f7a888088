#!/bin/bash
# The problems that the probes of the network find, on three voters with a gateway and a resolver.
# shellcheck source=/dev/null disable=SC2034 # `ALONE` and `resolver` are for rounds.sh and the table.
. "$(dirname "$0")/rounds.sh"

start_resolver() {
    nsenter --net=/run/netns/pc dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --local=/#/ &
    resolver=$!
}
# cut_off NODE ADDRESS
cut_off() {
    block "$1" input "ip saddr $2"
    at "$1" nft "add chain inet fault out { type filter hook output priority 0; }; add rule inet fault out ip daddr $2 drop"
}
lower_mtu_as_advised() {
    prints "lower the MTU of these nodes' cards to 1400" cat doctor.json
    for node in n1 n2 n3; do at $node ip link set eth0 mtu 1400; done
}
end_losses() {
    eventually doctor_says 'any(.check == "packet-loss" and (.found | endswith("are lost between n2 and n1, n3")))'
    unblock n2
}
has_conflict() { doctor_says "any(.check == \"address-conflict\" and (.found | contains(\"$1\")))"; }
# conflicts ADDRESS/PREFIX [FLAG]
conflicts() {
    at pc ip address add "$@" dev eth0
    eventually has_conflict "${1%/*}"
    at pc ip address del "$1" dev eth0
    eventually doctor_says 'length == 0'
}

[[ ! -e /dev/kvm ]] || mount --bind /dev/null /dev/kvm
echo 'nameserver 192.168.1.20' > resolv.conf
start_resolver
serve pc 80
up
photon lb address-pool create office --range 192.168.1.200-192.168.1.200
photon lb create shop --address-pool office --listen 80 --member 192.168.1.20:80
join 2 --voter
join 3 --voter
settle
add_channels

ALONE=true
round network

echo '== Other addresses' >&2
at n2 ip address add fd00::11/64 dev eth0 nodad
conflicts fd00::11/64 nodad
configure prismnet node 'physical = { office = "eth0" }'
eventually photon net create office --physical office --external --subnet 192.168.1.0/24 --range 192.168.1.100-192.168.1.110
photon net create shop --subnet 10.1.0.0/24
photon net router create edge --external office --subnet shop
guest app n1 default shop 10.1.0.10
photon net floating-ip create --port app --address 192.168.1.105
eventually prints lladdr eval 'at pc ping -c1 -W1 192.168.1.105; at pc ip neighbour show 192.168.1.105'
at pc ip address add 192.168.1.105/32 dev eth0
eventually has_conflict 192.168.1.105

echo '== The default route, and the setting' >&2
ip route del default
eventually doctor_says 'any(.check == "gateway" and .found == "on n1: the default route is gone")'
restart prismnet
eventually doctor_says 'any(.check == "gateway" and .found == "on n1: the default route is gone")'
configure prismnet node 'probe_outside = false'
eventually doctor_says 'all(.check | IN("gateway", "address-conflict", "process") | not)'
