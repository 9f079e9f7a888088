#!/bin/bash
# Two projects serve HTTPS sites on one address and port, with certificates from Pebble. Neither can take the
# other's name.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/site.sh"

# visit URL [CURL OPTIONS]: a client that trusts only Pebble.
visit() { at far curl -sS -m 20 --cacert issuer.pem --connect-to ::192.168.1.10: -w ' status=%{http_code} %{redirect_url}' "$@"; }
both_sites_work() {
    prints '192.168.1.20 / host=a.sites.example' visit https://a.sites.example/ "$@"
    prints '192.168.1.21 / host=b.sites.example' visit https://b.sites.example/ "$@"
}
warns() { [[ $(photon doctor 2>&1) == *'photon lb names --conflicts'* ]]; }

up
tenant a
tenant b
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout own.key -out own.pem \
    -addext subjectAltName=IP:127.0.0.1,DNS:a.sites.example -addext basicConstraints=CA:FALSE
echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
    "certificate": "own.pem", "privateKey": "own.key", "tlsPort": 443}}' > pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:5300 &> pebble.log &
eventually curl -fsS --cacert own.pem -o issuer.pem https://127.0.0.1:15000/roots/0
printf '\n[acme]\ndirectory = "https://127.0.0.1:14000/dir"\nca = "%s"\n' "$PWD/own.pem" >> n1/config/fiberlb.toml
reload
photon dns zone create sites.example
photon dns record create sites.example '*' A 192.168.1.10

# Listeners without host names do not occupy the ports.
as b lb create catch-all --listen 80,443/tcp --member 192.168.1.21:80
as a lb site add a.sites.example --member 192.168.1.20:80
as b lb site add b.sites.example --member 192.168.1.21:80
both_sites_work
as a lb certificate create spare --acme spare.sites.example
prints status=421 visit http://spare.sites.example/
refused 'unrecognized name' visit https://spare.sites.example/
prints 192.168.1.21 visit http://unused.sites.example/

taken='belongs to another project'
refused "$taken" as b lb site add A.sites.example. --member 192.168.1.21:80
refused "$taken" as a lb site add b.sites.example --member 192.168.1.20:80
refused "$taken" as b lb certificate create copy --acme a.sites.example
refused "$taken" as b lb create copy --listen 8443 --certificate own.pem --key own.key
refused "$taken" as b lb listener update b.sites.example-443 --host a.sites.example
refused "$taken" as b lb listener update catch-all-80 --host '*.sites.example'
refused 'another project' as b lb site update b.sites.example --host '*.sites.example'
refused "$taken" as b lb policy create catch-all-80 --if 'host = a.sites.example' --to-pool catch-all
as b lb delete catch-all --cascade

for version in --http1.1 --http2; do
    both_sites_work $version
    prints status=421 visit https://b.sites.example/ $version -H 'Host: a.sites.example'
    prints ip=198.51.100.7 visit https://a.sites.example/ $version -H 'X-Real-IP: 192.0.2.1'
done
for version in --http1.1 --http2-prior-knowledge; do
    prints 'status=308 https://a.sites.example/x?y' visit 'http://a.sites.example/x?y' $version
    prints status=421 visit http://unused.sites.example/ $version
done
[[ $(as b -o json lb names | jq -c 'map(.name) | unique') == '["b.sites.example"]' ]]
holds 'map(.project_name) | sort == ["a", "b"]' site list

# Names are shared with FlashDNS in both directions, and a project orders wildcards in its own zone.
as a dns zone create a.example
refused 'another project' as b lb site add www.a.example --member 192.168.1.21:80
as a lb site add '*.a.example' --member 192.168.1.20:80
prints 192.168.1.20 visit https://any.a.example/
as b lb create plain --listen 80 --host www.b.example
refused 'another project' as a dns zone create b.example

# A later grant is a conflict: the site keeps serving until the owner adds its own.
fails warns
photon dns domain grant b.sites.example a
eventually warns
holds 'length == 3 and all(.project_name == "b")' names --conflicts
both_sites_work
refused 'domain grant' as b lb certificate update b.sites.example --acme b.sites.example
as a lb site add b.sites.example --member 192.168.1.20:80
prints 192.168.1.20 visit https://b.sites.example/
as b lb site remove b.sites.example
holds 'length == 0' --project b certificate list
eventually fails warns

photon project limit a --acme-orders 1
refused 'orders per day' as a lb site add more.sites.example --member 192.168.1.20:80
as b lb site add more.sites.example --member 192.168.1.21:80

# Members are checked again when a node gets their address, and when PrismNET closes their network.
as b lb create later --listen 8080 --member 192.168.1.99:80
ip address add 192.168.1.99/24 dev eth0
eventually prints 'blocked: the address belongs to a node' as b lb show later
photon net access block 192.168.1.21/32
eventually prints status=503 visit https://more.sites.example/
prints 192.168.1.20 visit https://a.sites.example/
photon net access unblock 192.168.1.21/32
eventually prints status=200 visit https://more.sites.example/
