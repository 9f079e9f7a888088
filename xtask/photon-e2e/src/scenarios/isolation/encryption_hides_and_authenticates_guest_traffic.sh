#!/bin/bash
# With encryption on, the LAN can neither read nor forge guest traffic, and existing guests keep their MTU.
# shellcheck source=/dev/null
. "$(dirname "$0")/encryption/common.sh"

check_plain_traffic
eventually warns 'the LAN must be trusted'
at n2 sh -c 'echo 1 > /proc/sys/net/ipv4/conf/all/rp_filter'

prints 'encryption is on' photon net encryption on
start_capture
reaches app 10.1.0.11
reaches db 10.1.0.10
prints 'db sees 10.1.0.10' ask app 10.1.0.11:80
assert_nothing_leaked
fails warns 'the LAN must be trusted'
prints 600 stat -c %a n2/prismnet*/wireguard.key

# Strict rp_filter would drop the forged packet by itself.
at n2 sh -c 'echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter'
# A probe may have been dropped during the switch.
dropped() { at n2 nft list chain inet prismnet_encryption input | sed -n 's/.*dport.*counter packets \([0-9]*\).*/\1/p'; }
before=$(dropped)
test "$(forged_datagrams)" = 0
test "$(dropped)" = $((before + 1))

photon net create later --subnet 10.2.0.0/24
photon -o json net list | jq -e '.[] | select(.name == "later") | .mtu == 1390'

prints 'the LAN between nodes must be trusted' photon net encryption off
reaches app 10.1.0.11
at n2 sh -ec 'ip link; ip rule; ip route show table all; nft list tables' > remains
fails grep -E 'prismwg|(lookup|table) 20558|prismnet_encryption' remains
