#!/bin/bash
# HTTP-01 after a plain `photon up`, while port 80 redirects, is protected or is shared.
# shellcheck source=/dev/null
. "$(dirname "$0")/pebble.sh"

refused 'photon lb acme enable' as a lb certificate create early --acme a.sites.example
refused 'not enabled' as a lb acme enable
enable_pebble 5300
[[ $(as a -o json lb acme show | jq -c '[.enabled, .contact, (.roots | test("KEY"))]') == '[true,"",false]' ]]
photon dns zone create sites.example
photon dns record create sites.example '*' A 192.168.1.10

# Another project's TCP listener has port 80. The site redirects, and falls back from TLS-ALPN-01.
as b lb create catch-all --listen 80/tcp --member 192.168.1.21:80
as a lb site add a.sites.example --member 192.168.1.20:80
prints status=200 visit https://a.sites.example/
prints status=308 visit http://a.sites.example/.well-known/acme-challenge/other
as a lb certificate create spare --acme spare.sites.example --acme-challenge http-01

# The CA passes neither the allowlist nor the access rule, and both still hold for other requests.
as a lb create closed --listen 80 --host closed.sites.example --member 192.168.1.20:80
as a lb access create closed none --deny 0.0.0.0/0
as a lb listener update closed-80 --allow 198.51.100.7
as a lb certificate create closed --acme closed.sites.example --acme-challenge http-01
prints status=403 visit http://closed.sites.example/.well-known/acme-challenge/other
as a lb certificate update closed --acme closed.sites.example
holds '.acme.challenge == "HTTP_01"' --project a certificate show closed

# Only the owner orders a name, and only its own listeners answer.
refused 'belongs to another project' as b lb certificate create copy --acme a.sites.example --acme-challenge http-01
as b lb create web --listen 8080 --member 192.168.1.21:80
refused 'the CA rejected b.sites.example' as b lb certificate create b --acme b.sites.example --acme-challenge http-01
refused 'only DNS-01' as a lb certificate create all --acme '*.a.example' --acme-challenge http-01

photon lb acme disable
refused 'not enabled' as a lb certificate create late --acme late.sites.example
