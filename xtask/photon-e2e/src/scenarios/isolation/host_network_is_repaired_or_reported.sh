#!/bin/bash
# Other software changes the host's sysctls, addresses and rules. PrismNET repairs its own, and
# reports paths that stay closed.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

is_reported() { (photon doctor || true) | grep -E "$1"; }
member_is_reached() { prints 'a sees' ask pc 192.168.1.10:8080; }
# reports_drop HOOK MATCH MESSAGE
reports_drop() {
    nft "add table inet own; add chain inet own filter { type filter hook $1 priority 0; }; add rule inet own filter $2 drop"
    eventually is_reported "$3"
    nft delete table inet own
}

# The node's address is the second one of its card.
ip address add 192.168.1.15/24 dev eth0
start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.15
join 2
photon net create shop --subnet 10.1.0.0/24 --nat true
photon net group allow default tcp:80 --from hosts
guest a n1 default shop 10.1.0.10
guest b n2 default shop 10.1.0.20
eventually ask a 10.1.0.20:80
photon lb create web --listen 8080/tcp --member port:a:80
photon lb create db --subnet shop --address 10.1.0.100 --listen 80/tcp --member port:a:80
serve far 80
eventually member_is_reached

prints 'may send' photon net why 198.51.100.7 lb:web 8080
prints 'no enabled listener' photon net why 198.51.100.7 lb:web udp:8080
prints 'may send' photon net why a 198.51.100.7 udp:4790
prints 'does not reach' photon net why a 198.51.100.7 udp:4789

echo 1 | tee /proc/sys/net/ipv4/conf/pnh*/rp_filter
WITHIN=20 eventually member_is_reached
ip -4 address flush label 'pnh*'
WITHIN=20 eventually member_is_reached
WITHIN=20 eventually ask a 10.1.0.100:80
nft flush table ip prismnet
WITHIN=20 eventually ask a 198.51.100.7:80

reports_drop input 'udp dport 4789' 'packets do not pass between this node and n2'
reports_drop input 'iifname "pnh20*"' 'gets no replies from guest networks'
reports_drop input 'iifname "pnh21*"' 'do not reach load balancers'
reports_drop forward '' 'does not forward'
eventually fails is_reported 'do not pass|no replies|do not reach|does not forward'
