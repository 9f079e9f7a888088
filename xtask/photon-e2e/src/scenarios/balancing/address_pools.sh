#!/bin/bash
# Virtual IPs follow joins, renamed cards and changes of their pool's range, while clients use them by name.
# shellcheck source=/dev/null
. "$(dirname "$0")/site.sh"

pool() { photon lb address-pool "$@"; }
resolve() { dig +short -p 5300 @192.168.1.10 "$1.shop.test"; }
visit() { at pc curl -fsS -m 5 -o /dev/null -H "Host: $1.shop.test" "http://${2:-$(resolve "$1")}/"; }
has_address() { at "$1" ip -o address show dev "$2" | grep -F " $3/"; }
findings() { photon doctor 2>&1 || true; }
lacks_finding() { [[ $(findings) != *"$1"* ]]; }
client() {
    until [[ -e stop ]]; do
        { visit site && visit plain; } 2>> failures || echo failed >> failures
        echo >> requests
    done
}
has_requests() { (($(wc -l < requests) >= $1)); }
more_requests() { eventually has_requests $(($(wc -l < requests) + 3)); }

up
tenant shop
photon dns zone create shop.test --project shop
refused 'node n1 has no interface in the subnet of 10.9.0.1' pool create office --range 10.9.0.1-10.9.0.9
pool create office --range 192.168.1.200-192.168.1.207
as shop lb create plain --address-pool office --listen 80 --member 192.168.1.20:80 --dns-name plain.shop.test
as shop lb create echo --address-pool office --listen 7/udp --member 192.168.1.20:7 --check none
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=site.shop.test -days 90 \
    -addext subjectAltName=DNS:site.shop.test -keyout key.pem -out cert.pem
photon lb --project shop site add site.shop.test --address-pool office --member 192.168.1.20:80 --dns-name site.shop.test \
    --certificate cert.pem --key key.pem
at pc socat UDP4-RECVFROM:7,fork PIPE &
echoes() { [[ $(echo ping | at pc socat -T2 - "UDP4:$1:7") == ping ]]; }
eventually visit plain
eventually visit site
eventually echoes 192.168.1.201

# The kernel's program is loaded only while a listener needs it.
photon lb --project shop create fast --address-pool office --listen 80/tcp --member 192.168.1.20:80
photon lb --project shop listener update fast-80 --kernel-path nat
eventually compgen -G '/sys/fs/bpf/fiberlb/*/*/tc-*'
eventually visit fast 192.168.1.203
photon lb --project shop delete fast --cascade --yes
eventually fails test -e /sys/fs/bpf/fiberlb

# A change that does not fit changes nothing.
refused 'lacks 1 of the free addresses' pool update office --range 192.168.1.100-192.168.1.101
refused 'an address of node n1' pool update office --range 192.168.1.5-192.168.1.15
refused 'no interface in the subnet of 10.9.0.1' pool update office --range 10.9.0.1-10.9.0.9
refused 'node n1 has no interface eth7' pool update office --interface eth7
holds '.[0] | .first_address == "192.168.1.200" and .interface == "" and .machines == []' address-pool list

# The old addresses serve beside the new ones, and a change can be undone.
touch requests
client &
client=$!
more_requests
pool update office --range 192.168.1.100-192.168.1.107
[[ $(resolve plain) == 192.168.1.100 && $(resolve site) == 192.168.1.102 ]]
visit plain 192.168.1.200
visit site 192.168.1.202
echoes 192.168.1.101
echoes 192.168.1.201
refused 'has left the range' photon lb create other --address 192.168.1.200 --listen 81 --member 192.168.1.20:80
more_requests
pool update office --range 192.168.1.200-192.168.1.207
[[ $(resolve plain) == 192.168.1.200 ]]
more_requests
pool update office --release-previous
eventually fails has_address n1 eth0 192.168.1.100
pool create freed --range 192.168.1.100-192.168.1.107

# A node that joins takes part, although its card has another name.
namespace n2 && cable n2 11
at n2 sh -ec 'ip link set eth0 down; ip link set eth0 name enp3s0 up; ip route add default via 192.168.1.1'
up_at n2 --name n2 --join "$(join_token)"
eventually prints n2 photon lb machine list
more_requests
touch stop
wait "$client"
[[ ! -s failures ]] || { cat failures >&2 && exit 1; }
pool update office --interface eth0
eventually prints 'node n2 has no interface eth0' findings
prints 'photon lb address-pool update office --auto-interface' findings
pool update office --auto-interface
eventually lacks_finding 'address pool office'
pool update office --node n2
eventually has_address n2 enp3s0 192.168.1.200
eventually visit plain

# The node's address moves to a bridge while FiberLB runs.
at n2 sh -ec 'ip link add br0 up type bridge; ip link set enp3s0 master br0; ip address flush dev enp3s0
    ip address add 192.168.1.11/24 dev br0; ip route replace default via 192.168.1.1'
eventually has_address n2 br0 192.168.1.200
eventually fails has_address n2 enp3s0 192.168.1.200
eventually visit plain

# A subnet disappears, and the range follows the nodes. Nothing holds the old addresses, so they are free at once.
for host in n1:10 pc:20; do at "${host%:*}" ip address add "10.7.0.${host#*:}/24" dev eth0; done
eventually pool update office --range 10.7.0.200-10.7.0.207 --all-nodes --release-previous
eventually visit site
ip address delete 10.7.0.10/24 dev eth0
eventually prints 'no interface in the subnet of 10.7.0.200' findings
eventually fails has_address n1 eth0 10.7.0.200
eventually holds 'all(.addresses == [])' machine list
pool update office --range 192.168.1.220-192.168.1.227
eventually visit site
[[ $(resolve site) == 192.168.1.222 ]]
holds '.load_balancer.site.previous_addresses == []' --project shop show site.shop.test
for name in plain echo site.shop.test; do photon lb --project shop delete "$name" --cascade --yes; done
pool delete office
