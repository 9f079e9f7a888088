# shellcheck shell=sh
# A bridge at each machine, as Neutron's agent for Linux bridges makes it: one VXLAN for the network, and groups by netfilter, which sees what
# the bridge forwards. Whoever sends is known by the connection's zone.
number=0
for machine in "$1" "$2"; do
    number=$((number + 1))
    other=$((3 - number))
    ip -n "$machine" link add network type bridge
    ip -n "$machine" link set network mtu 1450 up
    ip -n "$machine" link add overlay type vxlan id 101 local 192.0.2.$number dstport 4789 nolearning
    ip -n "$machine" link set overlay master network mtu 1450 up
    ip -n "$machine" link set port master network
    on "$machine" bridge link set dev overlay neigh_suppress on learning off
    on "$machine" bridge fdb add 02:00:00:00:00:0$other dev overlay dst 192.0.2.$other self static
    on "$machine" bridge fdb add 02:00:00:00:00:0$other dev overlay master static
    ip -n "$machine" neighbor add 10.0.0.$other lladdr 02:00:00:00:00:0$other dev network nud permanent
    on "$machine" sysctl -qw net.bridge.bridge-nf-call-iptables=1
    on "$machine" nft -f - <<RULES
table bridge zones {
    chain of_network { meta mark set 101; }
    chain pre { type filter hook prerouting priority -350; iifname vmap { "port" : goto of_network, "overlay" : goto of_network }; }
}
table inet groups {
    chain zone { type filter hook prerouting priority raw; ct zone set meta mark map { 101 : 101 }; }
    chain rules { meta l4proto { tcp, udp } th dport 7000 accept; }
    chain forward { type filter hook forward priority 0; policy drop; ct state established,related accept; ct state invalid drop; jump rules; }
}
RULES
done
