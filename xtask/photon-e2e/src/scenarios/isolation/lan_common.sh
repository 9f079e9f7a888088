# shellcheck shell=bash
# The mock LAN with cards that filter multicast unless CARDS=plain, and dnsmasq as its DHCP server and IPv6 router.
export CARDS=${CARDS:-filtering}
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

pings() { at "$1" ping -n -c1 -w5 "${@:2}"; }
no_ping() { ! at "$1" ping -n -c1 -W0.3 "${@:2}"; }
connects() { at "$1" socat -u /dev/null "TCP:$2,connect-timeout=0.3"; }
# ipv4_of NAMESPACE, ipv6_of NAMESPACE
ipv4_of() { at "$1" ip -j -4 address show eth0 | jq -er '.[0].addr_info[0].local'; }
ipv6_of() { at "$1" ip -j -6 address show eth0 scope global -tentative | jq -er '[.[0].addr_info[].local | values][0]'; }

# type_guide HEADING: runs the commands of one section.
type_guide() {
    sed -n "/^## $1\$/,/^## /p" "$(dirname "$0")/../../../../../docs/guides/prismnet-lan.md" |
        sed -n "/^\`\`\`sh\$/,/^\`\`\`\$/{/^\`\`\`/!p}" > typed.sh
    [[ -s typed.sh ]]
    # shellcheck source=/dev/null
    . typed.sh < /dev/null
}

# serve_dhcp NAMESPACE INTERFACE FIRST,LAST [OPTIONS]
serve_dhcp() {
    nsenter "--net=/run/netns/$1" dnsmasq --no-daemon --conf-file=/dev/null --port=0 --no-ping "--interface=$2" \
        "--dhcp-leasefile=$PWD/$1.leases" "--dhcp-range=$3" "${@:4}" &> "$1-dnsmasq.log" &
    eventually grep 'IP range' "$1-dnsmasq.log"
}
start_router() {
    at router ip address add 2001:db8:1::1/64 dev lan nodad
    serve_dhcp router lan 192.168.1.100,192.168.1.199 --dhcp-range=2001:db8:1::,ra-only --enable-ra
}

cat > on-lease << 'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip address replace "$ip/$mask" dev "$interface"
ip route replace default via "$router"
END
chmod +x on-lease
# lease NAMESPACE [ATTEMPTS]
lease() { at "$1" busybox udhcpc -i eth0 -s "$PWD/on-lease" -f -q -n -T 1 -t "${2:-10}"; }

# lan_guest NAME NODE PROJECT NETWORK [OPTIONS]: a namespace without an address yet, which serves TCP port 80.
lan_guest() {
    namespace "$1"
    photon net port create "$4" --project "$3" --name "$1" "${@:5}"
    photon net plug "$1" --project "$3" --namespace "$1" --machine "$2"
    serve "$1" 80
}
