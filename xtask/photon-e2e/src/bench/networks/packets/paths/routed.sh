# shellcheck shell=sh
# Each machine routes between its guests and a VXLAN, as Calico does, with groups by nftables. ARP is answered by the machine.
number=0
for machine in "$1" "$2"; do
    number=$((number + 1))
    other=$((3 - number))
    on "$machine" sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.port.rp_filter=0 \
        net.ipv4.conf.port.proxy_arp=1 net.ipv4.conf.port.proxy_arp_pvlan=1 net.ipv4.neigh.port.proxy_delay=0
    ip -n "$machine" link add overlay type vxlan id 101 local 192.0.2.$number dstport 4789 nolearning
    ip -n "$machine" link set overlay address 02:ff:00:00:00:0$number mtu 1450 up
    ip -n "$machine" address add 169.254.0.$number/32 dev overlay
    on "$machine" bridge fdb add 02:ff:00:00:00:0$other dev overlay dst 192.0.2.$other self permanent
    ip -n "$machine" neighbor add 169.254.0.$other lladdr 02:ff:00:00:00:0$other dev overlay nud permanent
    ip -n "$machine" route add 10.0.0.$number/32 dev port
    ip -n "$machine" route add 10.0.0.$other/32 via 169.254.0.$other dev overlay onlink
    on "$machine" nft -f - <<RULES
table inet groups {
    chain rules { meta l4proto { tcp, udp } th dport 7000 accept; }
    chain forward { type filter hook forward priority 0; policy drop; ct state established,related accept; ct state invalid drop; jump rules; }
}
RULES
done
