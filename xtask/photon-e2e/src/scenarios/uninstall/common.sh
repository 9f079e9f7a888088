# shellcheck shell=bash
# A host with network state of its own, which is recorded in the file `before`.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# The real host's installation must be out of reach.
for dir in /etc/systemd/system /etc/photon /var/lib/photon /dev/shm; do
    [[ ! -d $dir ]] || mount -t tmpfs tmpfs $dir
done

kernel_state() {
    ip -brief address
    for family in -4 -6; do
        ip $family route list table all
        ip $family rule
    done
    nft --stateless list ruleset 2> /dev/null
    iptables --list-rules
    tc filter show dev eth0 ingress
    grep . /proc/sys/net/ipv4/conf/*/forwarding
    find /sys/fs/bpf
    find /dev/shm -type f
}
is_restored() { diff before <(kernel_state) >&2; }

# Autoconfiguration would change the routes.
echo 1 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6
ip link add pn-foreign group 7 type bridge
echo 1 > /proc/sys/net/ipv4/conf/pn-foreign/forwarding
ip rule add priority 8 table 100
ip route add blackhole 203.0.113.0/24 table 100
nft add table ip prismnet_foreign
iptables --append INPUT -i pn-foreign -j ACCEPT
iptables --append FORWARD -i pn-foreign -j ACCEPT
mkdir /sys/fs/bpf/foreign
kernel_state > before

create_network() {
    photon net create shop --subnet 10.1.0.0/24 --nat true
    guest app n1 default shop 10.1.0.10
    photon lb create inner --subnet shop --listen 80/tcp --member port:app:80
    eventually prints pnh21+ iptables --list-rules
    eventually prints pnh20000ffe iptables --list-rules
}
