#!/bin/bash
# octoDNS, with its defaults, syncs 2,000 names again and again. A site in the zone, which octoDNS does not know,
# always resolves, and renews its certificate by DNS-01.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/pebble.sh"

resolve() { dig +short -p 5300 @192.168.1.10 "$@"; }
fingerprint() { as a -o json lb certificate show shop.a.example | jq -er .fingerprint; }
# sync ROUND: a fifth of the names get a new address.
sync() {
    seq -w 2000 | awk -v round="$1" 'BEGIN { print "---" } { print "h" $1 ": {type: A, value: 192.0.2." (NR % 5 ? 1 : round) "}" }' \
        > zones/a.example.yaml
    octodns/bin/octodns-sync --config-file octodns.yaml --doit &> sync.log || { tail sync.log >&2 && return 1; }
    prints "192.0.2.$1" resolve h2000.a.example
}

enable_pebble 5300
as a dns zone create a.example
secret=$(as a dns key create a.example octodns --update --transfer | grep -o 'secret "[^"]*' | cut -d'"' -f2)
mkdir zones
cat > octodns.yaml << END
providers:
  files: {class: octodns.provider.yaml.YamlProvider, directory: zones, enforce_order: false}
  cloud: {class: octodns_bind.Rfc2136Provider, host: 192.168.1.10, port: 5300, key_name: octodns, key_secret: "$secret"}
zones:
  a.example.: {sources: [files], targets: [cloud]}
END
sync 2
as a lb site add shop.a.example --dns-name shop.a.example --member 192.168.1.20:80 --acme-challenge dns-01
eventually prints 192.168.1.10 resolve shop.a.example

while [[ ! -e finished ]]; do echo "address $(resolve shop.a.example)"; done > answers &
watcher=$!
round=2
for _ in 1 2 3; do
    previous=$(fingerprint)
    as a lb certificate update shop.a.example --acme shop.a.example &> renewal.log &
    renewal=$!
    sync $((++round))
    while kill -0 $renewal 2> /dev/null; do sync $((++round)); done
    wait $renewal
    [[ $(fingerprint) != "$previous" ]]
    prints status=200 visit https://shop.a.example/
done
touch finished
wait $watcher
[[ $(sort -u answers) == 'address 192.168.1.10' ]]
(($(as a -o json dns record list a.example | jq 'map(select(.name | startswith("h"))) | length') == 2000))
echo "$((round - 1)) syncs, $(wc -l < answers) answers" > notes
