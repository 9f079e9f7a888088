#!/bin/bash
# A stopped instance yields its addresses to the router's acknowledgement, across projects and nodes.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

ipv4=192.168.1.60
ipv6=2001:db8:1::600
# reserve_for NAMESPACE: restarts the router without its leases. It has one address for DHCPv6.
reserve_for() {
    [[ -z ${router:-} ]] || kill_and_wait "$router"
    rm -f router.leases router-dnsmasq.log
    serve_dhcp router lan 192.168.1.100,192.168.1.199 --dhcp-authoritative --enable-ra "--dhcp-range=$ipv6,$ipv6,64" \
        "--dhcp-host=$(at "$1" ip -j link show eth0 | jq -r '.[0].address'),$ipv4"
    router=$!
}
cat > on-lease6 << 'END'
#!/bin/sh
[ "$reason" != BOUND6 ] || ip address replace "$new_ip6_address/64" dev "$interface" nodad
END
chmod +x on-lease6
has_link_local() { at "$1" ip -6 address show eth0 scope link -tentative | grep inet6; }
lease_both() {
    lease "$1"
    eventually has_link_local "$1"
    rm -f "$1.leases6"
    nsenter "--net=/run/netns/$1" dhclient -6 -D LL -d -sf "$PWD/on-lease6" -lf "$PWD/$1.leases6" --no-pid eth0 &> "$1-dhclient.log" &
    eventually prints $ipv6 at "$1" ip address show eth0
    kill_and_wait $!
}
# published PROJECT PORT
published() { photon -o json net port show "$2" --project "$1" | jq -c .port; }
has_both() { prints $ipv4 published "$@" && prints $ipv6 published "$@"; }
has_neither() { published "$@" > port.json && fails grep -F -e $ipv4 -e $ipv6 port.json; }
resolve_old() { at observer dig +short +tries=1 @169.254.169.254 old.internal; }

at router ip address add 2001:db8:1::1/64 dev lan nodad
up
join 2
tenant shop
photon net create home --lan
photon net update home --projects shop
photon net group allow default all

# A namespace gets the leases for the instance, whose image has no network stack.
lan_guest old n1 default home
reserve_for old
lease_both old
eventually has_both default old
lan_guest observer n1 default home
lease observer
photon net unplug old
import_writer
photon vm launch writer old --memory 64M --port old --node n1
photon lb create door --listen 8001/tcp --member instance:old:80
prints $ipv4 photon lb member list door
eventually prints $ipv4 resolve_old

# The running instance keeps its addresses, and the successor learns why.
lan_guest new n2 shop home
reserve_for new
lease_both new
[[ $(ipv4_of new) == "$ipv4" ]]
eventually prints "refused the address $ipv4, which another guest" as shop net show home
as shop net why 192.168.1.20 new 80 > why.log || true
grep "refused the address $ipv4" why.log
no_ping new 192.168.1.1
has_both default old

# Stopped, it keeps them against a guest's own claims.
photon net unplug new --project shop
photon vm stop old --now
at observer sh -ec "ip address add $ipv4/24 dev eth0; ip address add $ipv6/64 dev eth0 nodad"
no_ping observer -I $ipv4 192.168.1.1
no_ping observer -I $ipv6 2001:db8:1::1
is_refused() { at observer ping -n -c1 -W1 -I $ipv4 192.168.1.77 || prints "refused the address $ipv4" photon net port show observer; }
eventually is_refused
at observer sh -ec "ip address delete $ipv4/24 dev eth0; ip address delete $ipv6/64 dev eth0"
has_both default old

photon net plug new --project shop --namespace new --machine n2
lease_both new
eventually pings new 192.168.1.1
eventually pings new -I $ipv6 2001:db8:1::1
eventually has_both shop new
has_neither default old
eventually prints 198.18. photon lb member list door
omits $ipv4 photon vm list
name=$(resolve_old)
[[ -z $name ]]

# The old lease does not return with the instance, even while the successor is detached.
photon net unplug new --project shop
photon vm start old
lan_guest marker n1 default home
lease marker
eventually prints "$(ipv4_of marker)" published default marker
has_neither default old
