#!/bin/bash
# A site's ACME certificate is ordered again for a new name and from a new CA, and its name resolves meanwhile.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/pebble.sh"

resolve() { dig +short -p 5300 @192.168.1.10 "$@"; }

enable_pebble 5300
as a dns zone create a.example
as a dns record create a.example '*' A 192.168.1.10
as a lb site add shop.a.example --member 192.168.1.20:80 --acme-challenge dns-01
as a lb site update shop.a.example --host shop.a.example,new.a.example
prints status=200 visit https://new.a.example/
prints status=308 visit http://new.a.example/
prints 127.0.0.1:14000 as a lb certificate list

sed 's/14000/14001/; s/15000/15001/' pebble.json > production.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config production.json -dnsserver 127.0.0.1:5300 &> production.log &
eventually curl -fsS --cacert own.pem -o issuer.pem https://127.0.0.1:15001/roots/0
fails visit https://shop.a.example/
photon lb acme enable --directory https://127.0.0.1:14001/dir --roots bundle.pem
eventually prints status=200 visit https://shop.a.example/
prints 127.0.0.1:14001 as a lb certificate list

# A secondary that does not answer keeps the challenge pending.
as a dns zone export a.example > a.zone
as a dns key create a.example ns2 --transfer
photon dns secondary add a.example 127.0.0.1:5399 --key ns2
as a lb site add nas.a.example --member 192.168.1.20:80 --acme-challenge dns-01 --no-wait
eventually prints '"' resolve TXT _acme-challenge.nas.a.example
prints 192.168.1.10 resolve nas.a.example
as a dns zone import a.example a.zone
prints '"' resolve TXT _acme-challenge.nas.a.example
eventually prints status=200 visit https://nas.a.example/
eventually omits nas as a dns record list a.example
