#!/bin/bash
# nsupdate and certbot change a zone within the limits of their keys. Also checks rate limiting on a real socket.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

photon dns key create example.test all --update --transfer > all.key
photon dns key create example.test certbot --acme --algorithm hmac-sha512 > certbot.key
tsig-keygen -a hmac-sha1 dhcp > dhcp.key
photon dns key create example.test dhcp --update --name '*.dyn' --type A,AAAA --key-file dhcp.key
photon dns key create example.test xfr --transfer > xfr.key

update all 'prereq nxdomain new.example.test' 'add new.example.test 60 MX 5 mail.example.test' 'delete www.example.test CAA'
eventually prints '5 mail.example.test.' primary +short new.example.test MX
[[ -z $(primary +short www.example.test CAA) ]]
update dhcp 'add pc.dyn.example.test 60 A 192.0.2.20'
prints 'TSIG key dhcp' photon dns zone history example.test

contents() { photon dns zone export example.test | grep -v '^;'; }
contents > before
allowed='add _acme-challenge.example.test 60 TXT token'
for forbidden in 'add www.example.test 60 TXT x' 'add _acme-challenge.example.test 60 NS ns.example.test' \
    'add x._acme-challenge.example.test 60 TXT x' 'delete www.example.test'; do
    refused REFUSED update certbot "$allowed" "$forbidden"
done
refused REFUSED update '' "$allowed"
refused REFUSED update xfr "$allowed"
refused REFUSED update dhcp 'add www.example.test 60 A 192.0.2.9'
refused REFUSED update all "$allowed" 'add x.old.example.test 60 A 192.0.2.9'
refused YXDOMAIN update all 'prereq nxdomain www.example.test' "$allowed"
refused NOTZONE update all "$allowed" 'add other.test 60 TXT x'
tsig-keygen all > wrong.key
refused BADSIG update wrong 'zone example.test' "$allowed"
contents | diff before -

# Of concurrent updates with the same prerequisite, exactly one succeeds.
(
    for n in {1..8}; do
        { update all 'prereq nxdomain lock.example.test' "add lock.example.test 60 TXT $n" && echo "$n" >> winners; } &
    done
    wait
)
eventually prints "\"$(cat winners)\"" primary +short lock.example.test TXT

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -addext subjectAltName=IP:127.0.0.1 \
    -keyout pebble.key -out pebble.crt
echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "certificate": "pebble.crt", "privateKey": "pebble.key"}}' > pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 at pc pebble -config pebble.json -dnsserver 192.168.1.10:53 &> pebble.log &
eventually at pc curl -sf --cacert pebble.crt https://127.0.0.1:14000/dir
printf 'dns_rfc2136_%s\n' 'server = 192.168.1.10' 'name = certbot' "secret = $(secret certbot)" 'algorithm = HMAC-SHA512' > rfc2136.ini
REQUESTS_CA_BUNDLE=pebble.crt at pc certbot certonly -n --agree-tos --register-unsafely-without-email \
    --server https://127.0.0.1:14000/dir --config-dir certbot --work-dir certbot --logs-dir certbot \
    --dns-rfc2136 --dns-rfc2136-credentials rfc2136.ini --dns-rfc2136-propagation-seconds 1 \
    -d example.test -d '*.example.test' -d pc.dyn.example.test
prints 'DNS:*.example.test' openssl x509 -noout -text -in certbot/live/example.test/cert.pem
fails grep _acme-challenge <(contents)
fails grep -rqF -D skip -- "$(secret certbot)" n1/flashdns* n1/flaredb* n1.log

# On a wildcard socket, the response must come from the address that was asked.
stop n1 TERM
ip address add 192.168.1.53/24 dev eth0
export FLASHDNS__DNS__LISTEN='["0.0.0.0:53", "[::]:53"]'
FLASHDNS__DNS__RATE_LIMIT=1 FLASHDNS__DNS__RATE_LIMIT_SLIP=1 start n1 "$PHOTON" up --data n1
update all 'server 192.168.1.53' 'add second.example.test 60 TXT x'
eventually prints '"x"' dig @::1 -k all.key +short second.example.test TXT

printf 'www.example.test A\n%.0s' {1..20} > queries
eventually prints ' tc' primary +nocookie +ignore -f queries
cookie=$(primary +tcp www.example.test | awk '/COOKIE/ { print $3 }')
[[ $(primary "+cookie=$cookie" +nobadcookie +ignore +short -f queries | grep -c 192.0.2.1) == 20 ]]
[[ $(primary +nocookie +short -f queries | grep -c 192.0.2.1) == 20 ]]
prints NOERROR primary +header-only
