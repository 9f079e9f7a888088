#!/bin/bash
# A laptop outside the LAN logs in by a name whose address the router forwards to the node.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

start n1 "$PHOTON" up --data n1 --name n1 --address 192.168.1.10 --tls-san cloud.test
cat > hosts << 'END'
127.0.0.1 localhost
198.51.100.1 cloud.test other.test
192.168.1.10 inside.test
END
mount --bind hosts /etc/hosts
at router nft -f - << 'END'
add table ip nat
add chain ip nat ingress { type nat hook prerouting priority -100; }
add rule ip nat ingress ip daddr 198.51.100.1 dnat to 192.168.1.10
END
at far ip route add blackhole 192.168.1.0/24
read -ra login < <(photon login --print)

refused 'photon up --tls-san other.test' on far login other.test "${login[@]:3}"
refused 'different cloud' on far login cloud.test --ca-sha256 "$(printf %064d 0)" --token "${login[-1]}"
on far login cloud.test "${login[@]:3}"
on far dns zone create example.test
on far project create shop
on far storage bucket create files
on far storage object put hosts files/hosts
on far storage object get files/hosts - | cmp - hosts
prints up on far node list
prints 'login cloud.test' on far login --print
on far status
on far doctor

# A name that resolves to the node's own address need not be in the certificate.
as laptop login inside.test "${login[@]:3}"
prints example.test as laptop dns zone list
