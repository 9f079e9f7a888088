#!/bin/bash
# An instance on the LAN is listed, reached and named by its lease. It moves to a node with a bridge, and back.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

start_router
mirror_debian
up
photon image catalog update --mirror http://198.51.100.7
type_guide 'A home LAN'
eventually of nas '.interfaces[0].addresses | any(startswith("192.168.1.")) and any(startswith("2001:db8:1:"))'
address=$(of nas '.interfaces[0].addresses[] | select(startswith("192.168.1."))')
grep -F " $address " router.leases
prints "$address" photon vm list
eventually prints nas photon vm ssh nas -- hostname
photon lb create door --listen 8001/tcp --member instance:nas:80
eventually prints nas at pc curl -sm2 192.168.1.10:8001/cgi-bin/who
eventually prints "$address" inside nas 'nslookup -type=a nas.internal 169.254.169.254'
prints nas inside nas 'curl -sm5 169.254.169.254/openstack/latest/meta_data.json'

namespace n2
cable n2 11
at n2 sh -ec 'ip address flush dev eth0; ip link add br0 up type bridge; ip link set eth0 master br0
    ip address add 192.168.1.11/24 dev br0; ip route add default via 192.168.1.1'
serve n2 22
up_at n2 --name n2 --join "$(join_token)"
eventually prints n2 photon net machine list

inside nas 'nc -ll -p 7 -e cat > /dev/null 2>&1 &'
eventually connects pc "$address:7"
: > answers
# shellcheck disable=SC2016 # For the inner shell.
nsenter --net=/run/netns/pc bash -c 'exec 3<> "/dev/tcp/$0/7"
    while echo >&3 && read -r _ <&3; do echo "$EPOCHREALTIME" >> answers; sleep 0.1; done' "$address" &
goes_on() { eventually eval "((\$(wc -l < answers) > $(wc -l < answers) + 1))"; }
goes_on
for node in n2 n1; do
    photon vm move nas $node --mode live
    goes_on
    for client in n1 n2; do eventually prints nas at $client curl -sm2 "$address/cgi-bin/who"; done
    for closed in 192.168.1.11 "$(ipv4_of n1)"; do fails inside nas "nc -w 1 $closed 22 | grep sees"; done
    inside nas 'curl -sm5 198.51.100.7'
    eventually prints nas at pc curl -sm2 192.168.1.10:8001/cgi-bin/who
    eventually prints nas photon vm ssh nas -- hostname
    pings pc "$(of nas '.interfaces[0].addresses[] | select(startswith("2001:"))')"
done
echo "two moves on the LAN: $(longest_wait < answers)" >> notes

# The guest needs no PrismNET process.
kill_and_wait "$(process n1 'prismnet serve')"
goes_on
eventually prints "$address" photon vm list
goes_on
