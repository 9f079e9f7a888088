#!/bin/bash
# Both tutorials on one host with one card, whose firewall drops forwarded packets as Docker's does.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

iptables --policy FORWARD DROP
blocks getting-started.md sh > first.sh
(($(wc -l < first.sh) == 3))
read -ra up_command < first.sh
start n1 "$PHOTON" "${up_command[@]:1}" --data n1 --name n1
mirror_debian
photon image catalog update --mirror http://198.51.100.7
# shellcheck disable=SC2016 # For the guest's shell.
. <(tail -n +2 first.sh) <<< 'echo "$(id -un) at $(hostname)"' > session.log
prints 'debian at web' cat session.log
photon vm delete web --yes

type_shop_tutorial
cmp shop.toml "${repository:?}/examples/shop/shop.toml"
# Two emulated guests boot at once, and another scenario may take most of the CPU.
for name in web-1 web-2; do WITHIN=240 eventually prints "The shop is open</h1> from $name" visit_shop; done
printf 'one teapot' > order
has "shop/orders/$(visit_shop | tail -1 | cut -d' ' -f1)" order

# From another computer, with a project's token: the guest is online, and knows its neighbour and the zone.
serve far 7
tenant default
eventually as default vm list
as default vm ssh web-1 -- 'id -un; sleep 1 | nc 198.51.100.7 7; wget -qO- web-2/cgi-bin/who; nslookup -type=a shop.example.org' > seen
for text in debian 'far sees 192.168.1.10' web-2 'Address: 192.168.1.10'; do prints "$text" cat seen; done

as default vm forward web-2 2222:22
prints SSH-2.0 ask pc 192.168.1.10:2222
photon vm delete web-2 --yes
eventually prints "['web-1']" field '[row["name"] for row in it]' lb member list shop.example.org
photon lb site remove shop.example.org --yes
eventually prints NXDOMAIN dig @192.168.1.10 -p 5300 shop.example.org
stop n1 TERM
