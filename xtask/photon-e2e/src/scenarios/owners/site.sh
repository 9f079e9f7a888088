#!/bin/bash
# A site's names, certificate and access rules reach all its listeners, now and later.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/protected_site.sh"

noted() { shop "$@" 2>&1; }
https_listener() { shop listener create "$1" "$2" --certificate "$3" --pool "$1"; }

shop access create app.example office --path /admin --allow 192.0.2.0/24
https_listener app.example 8443 app.example
prints status=200 visit --connect-to ::192.168.1.10:8443 https://app.example:8443/
prints status=403 visit https://app.example:8443/admin
shop policy create app.example-443 --if 'path starts with /v1/' --to-pool app.example --strip-prefix /v1
prints 'served /page' visit https://app.example/v1/page
prints status=403 visit https://app.example/v1/admin
refused ap.example shop access create app.example typo --host ap.example --allow 192.0.2.0/24
refused office shop listener create app.example 2222/tcp
shop access update app.example office --allow 192.168.1.0/24
prints status=200 visit https://app.example:8443/admin
shop access delete app.example office
[[ $(photon -o json lb --project shop access list app.example) == '[]' ]]

# Preflights need no password, and FiberLB's own responses have the listener's headers.
echo "ada:$(openssl passwd -apr1 secret)" > users
shop access create app.example login --htpasswd users --except-method options
shop listener update app.example-443 --hsts-max-age-s 60
prints status=401 visit https://app.example/
prints max-age=60 visit https://app.example/ -i
prints status=501 visit https://app.example/ -X OPTIONS
refused 'access rule' shop access create app.example login --allow 192.0.2.0/24
shop access delete app.example login

# A new name works on every port, and a certificate that lacks it is named.
prints 'no certificate covers new.example' noted site update app.example --host app.example,new.example
prints status=308 visit http://new.example/
prints status=421 visit http://admin.example/
certificate wide app.example new.example second.example old.example
omits 'no certificate' noted site update app.example --certificate wide.pem --key wide.key
for port in 443 8443; do curl -fsS --cacert wide.pem --connect-to ::192.168.1.10: "https://new.example:$port/"; done
wide=$(photon -o json lb --project shop certificate list | jq -er 'select(length == 1) | .[0].name')

# Two sites with one certificate share a connection, and an auth server.
run_server auth 8081
shop site add second.example --member 192.168.1.20:8080 --certificate "$wide" --trusted-proxy 192.168.1.10/32
prints status=200 visit https://app.example/ --http2 -H 'Host: second.example'
prints status=200 visit http://second.example/ -H 'X-Forwarded-Proto: https'
prints status=308 visit http://app.example/ -H 'X-Forwarded-Proto: https'
shop pool create app.example auth --member 192.168.1.20:8081
shop access create second.example login --forward-auth auth --auth-path /verify
prints user= visit https://second.example/ -H 'Cookie: session=good'
prints status=302 visit https://second.example/ -o /dev/null
prints status=302 visit http://second.example/ -H 'X-Forwarded-Proto: https' -o /dev/null
refused second.example shop site remove app.example
prints status=200 visit https://app.example/
shop site remove second.example

# A load balancer with host names, as earlier versions made sites, says what a new listener lacks until it is adopted.
shop create old --listen 443 --host old.example --certificate "$wide" --member 192.168.1.20:8080
shop access create old office --allow 192.0.2.0/24
prints 'access rule office' noted listener create old 8444 --certificate "$wide" --pool old
shop listener delete old-8444
prints 'old.example, with the access rules office' noted site adopt old
https_listener old 8444 "$wide"
prints status=403 visit https://old.example:8444/
shop pool update old --protocol h2

# The certificate goes with its last site.
shop delete app.example --cascade
prints "$wide" shop certificate list
shop delete old --cascade
[[ $(photon -o json lb --project shop certificate list) == '[]' ]]
