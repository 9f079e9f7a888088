# shellcheck shell=bash
# PrismNET's budgets. The guest b-load exhausts them, and its entries go with its port.

net_has_drops() { (($(metric prismnet "prismnet_budget_drops_total{budget=\"$1\"") > 0)); }
net_is_tracked() { grep -q 'src=198.19.255.254 .*dport=7007' /proc/net/nf_conntrack; }
# net_exhaust BUDGET DEFAULT ADDRESS PORT
net_exhaust() {
    photon project limit b "--$1-connections" 8
    hold b-load "$3" "$4" 12
    eventually net_has_drops "$1_connection"
    unaffected "guests' $1 connections"
    prints 10.1.0.10 at a-web curl -fsS -m 20 "http://$net_services/latest/meta-data/local-ipv4"
    release
    photon project limit b "--$1-connections" "$2"
}
# net_send ADDRESS PORT: 1,000 datagrams of 1,000 bytes per second, until `release`.
net_send() { start_holder b-load budgets/net_send.py "$@"; }

# PrismNET answers at this address inside the guests' namespaces.
net_services=169.254.169.254
guest b-load n1 b shop 10.1.0.77
at far socat TCP-LISTEN:7007,fork,backlog=64 PIPE &> /dev/null &
eventually at pc socat -u /dev/null TCP:198.51.100.7:7007

net_exhaust tracked 262144 198.51.100.7 7007
net_exhaust nat 32768 198.51.100.7 7007
net_exhaust s3 256 $net_services 9000
net_exhaust dns 512 $net_services 53
net_exhaust metadata 256 $net_services 80

photon project limit b --service-packets 10
net_send $net_services 53
eventually net_has_drops service_packet
unaffected 'packets to guest services'
release
photon project limit b --service-packets 10000

photon project limit b --port-bandwidth-mbps 1
as b net port update b-load --bandwidth-mbps 1000
net_send 198.51.100.7 9
eventually net_has_drops port_bandwidth_mbps
unaffected 'port bandwidth'
release
photon project limit b --port-bandwidth-mbps 0

hold b-load 198.51.100.7 7007 4
net_is_tracked
as b net port delete b-load --yes
eventually fails net_is_tracked
release

photon net create public --external --subnet 203.0.113.0/24 --range 203.0.113.10-203.0.113.11
net_address=$(as b -o json net floating-ip create | jq -r .address)
refused 'reached its budget' as b net floating-ip create
unaffected 'external addresses'
as a net floating-ip release --yes "$(as a -o json net floating-ip create | jq -r .address)"
as b net floating-ip release --yes "$net_address"
photon net delete public --yes
