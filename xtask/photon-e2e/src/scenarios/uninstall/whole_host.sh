#!/bin/bash
# A node uses every kind of network, a virtual IP and a replica, and is killed. A purge leaves its host as it was.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

mkdir -p /run/wireguard
# The real host's installation must be out of reach.
for dir in /etc/systemd/system /etc/photon /var/lib/photon /dev/shm /run/wireguard; do
    [[ ! -d $dir ]] || mount -t tmpfs tmpfs $dir
done

host_state() {
    at n2 ip -json -details link | jq -c '.[] | {ifname, flags, mtu, address, master, group, altnames, promiscuity, xdp}'
    at n2 ip -brief address
    for family in -4 -6; do
        at n2 ip $family route list table all | sort
        at n2 ip $family rule
    done
    at n2 tc qdisc | grep -vE 'noqueue|noop' || true
    at n2 bpftool net show
    at n2 nft --stateless list ruleset 2> /dev/null
    at n2 iptables --list-rules
    at n2 ip6tables --list-rules
    at n2 grep -rs . /proc/sys/net | grep -v nf_conntrack_count | sort || true
    find n2.bpf
    node_pids n2
}
has_settled() { [[ -z $(at n2 ip -6 address show tentative) && $(at n2 ip -6 -oneline address show scope link | wc -l) == 4 ]]; }

# eth0 is the uplink, eth1 is spare and down, eth2 is in a bridge, and eth3 is promiscuous already.
namespace n2
at n2 sh -c 'echo 0 | tee /proc/sys/net/ipv4/ip_forward /proc/sys/net/ipv4/conf/default/forwarding'
cable n2 11
for card in eth1 eth2 eth3; do at router ip link add "to-$card" up type veth peer name $card netns n2; done
at n2 sh -ec 'ip link add br0 up type bridge; ip link set eth2 master br0 up; ip link set eth3 promisc on up
    echo 2 > /proc/sys/net/ipv6/conf/eth1/accept_ra
    ip address add 2001:db8:1::11/64 dev eth0 nodad; ip route add default via 2001:db8:1::1'
mkdir n2.bpf
mount -t bpf bpf n2.bpf
eventually has_settled
host_state > before

up
up_at n2 --name n2 --join "$(join_token)"
eventually prints n2 photon net node list
serve far 80
serve pc 80

photon net create shop --subnet 10.1.0.0/24 --nat true
photon net subnet create shop 2001:db8:5::/64 --name routed --routed
photon net group allow default all
guest app n2 default shop 10.1.0.10
photon net forward add app 8080:80
photon lb create inner --subnet shop --listen 80/tcp --member port:app:80
photon net create home --lan n2=eth0
photon net create spare --lan n2=eth1
photon net create tagged --lan n2=eth1 --vlan 20
photon net create bridged --lan n2=br0
photon net create watched --lan n2=eth3
photon net encryption on
photon lb address-pool create office --range 192.168.1.100-192.168.1.100 --interface eth0 --node n2
photon lb create site --address-pool office --listen 81/tcp --member 192.168.1.20:80
photon lb listener update site-81 --kernel-path nat
import_writer
photon vm launch writer remote --memory 64M --no-network --recovers --node n1
photon vm launch writer local --memory 64M --network shop --node n2
eventually process n2 '^qemu-storage-daemon'

stop n2 KILL
printf '[node.physical]\noffice = "eth3"\n' >> n2/config/prismnet*.toml
up_at n2
photon net create office --external --physical office --subnet 203.0.113.0/24
guest outer n2 default office 203.0.113.10
eventually prints 'far sees 192.168.1.11' ask app 198.51.100.7:80
eventually prints 'app sees' ask pc 192.168.1.11:8080
for object in 'table ip prismnet' prismnet_encryption 'lookup 20558' 192.168.1.100/32 hooks/outside- hooks/from_lan- /fiberlb/ \
    eth0/forwarding:2 eth1/accept_ra:0 pnh21+ pnh20000ffe 'physdev-in pnb+'; do
    eventually prints "$object" host_state
done
prints PROMISC,UP at n2 ip link show eth1

# QEMU and its tools have namespaces of their own, and would not be found without their parents.
mapfile -t processes < <(node_pids n2)
stop n2 KILL
process n2 '^qemu-storage-daemon'
PHOTON_CONFIG=$PWD/n2.toml ip netns exec n2 sh -c 'mount --bind n2.bpf /sys/fs/bpf && exec "$@"' - \
    "$PHOTON" uninstall --data n2 --purge --yes
diff before <(host_state) >&2
for pid in "${processes[@]}"; do
    fails grep -sE '^State:\s+[^ZX[:space:]]' "/proc/$pid/status"
done
fails ls n2
photon vm stop remote --now
stop n1 TERM
