#!/bin/bash
# Guests reach each other through tunnels between IPv6 addresses.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

namespace n2
cable n2 11
# The kernel would prefer the second address as the source.
ip address add 2001:db8::10/64 dev eth0 nodad preferred_lft 0
ip address add 2001:db8::15/64 dev eth0 nodad
at n2 ip address add 2001:db8::11/64 dev eth0 nodad
start n1 "$PHOTON" up --data n1 --name n1 --address 2001:db8::10
up_at n2 --name n2 --address 2001:db8::11 --join "$(join_token)"
eventually prints n2 photon net node list
photon net create shop --subnet 10.1.0.0/24
guest a n1 default shop 10.1.0.10
guest b n2 default shop 10.1.0.20
eventually prints 'b sees 10.1.0.10' ask a 10.1.0.20:80
