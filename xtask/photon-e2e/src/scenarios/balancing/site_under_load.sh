#!/bin/bash
# A client uses two sites by name, while every option of one changes.
# Sites, records and zones come and go beside them.
# shellcheck source=/dev/null
. "$(dirname "$0")/../balancing/pebble.sh"

resolve() { dig +short -p 5300 @192.168.1.10 "$@"; }
site() { photon lb --project a site "$@"; }
update() { site update shop.a.example "$@"; }
# request HOST [ADDRESS]: the certificate is verified.
request() {
    local address=${2:-$(resolve "$1" | grep -m1 -E '^[0-9.]+$')}
    [[ -n $address ]] && at pc curl -fsS -m 20 --cacert trusted.pem --resolve "$1:443:$address" -o /dev/null "https://$1/"
}
client() {
    until [[ -e stop ]]; do
        request "$1" 2>> failures || echo "$1 failed after: $(cat step)" >> failures
        echo >> "$1.count"
    done
}
has_requests() { (($(wc -l < shop.a.example.count) >= $1 && $(wc -l < blog.eu.a.example.count) >= $2)); }
# step COMMAND...: both clients make further requests before the next one.
step() {
    echo "$*" > step
    "$@"
    eventually has_requests $(($(wc -l < shop.a.example.count) + 2)) $(($(wc -l < blog.eu.a.example.count) + 2))
    [[ ! -s failures ]] || { cat failures >&2 && return 1; }
}

ip address add 192.168.1.11/24 dev eth0
enable_pebble 5300
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mine -keyout mine.key -out mine.pem \
    -addext 'subjectAltName=DNS:*.a.example'
cat issuer.pem mine.pem > trusted.pem
as a dns zone create a.example
echo static > index.html
photon storage --project a bucket create www
photon storage --project a object put index.html www/index.html
for name in shop blog.eu; do
    as a lb site add $name.a.example --dns-name $name.a.example --member 192.168.1.20:80
    request $name.a.example
    touch $name.a.example.count
    client $name.a.example &
    clients+=($!)
done

step update --member 192.168.1.21:80
prints 192.168.1.21 visit https://shop.a.example/
step update --member 192.168.1.20:80,192.168.1.21:80 --check http:/named --check-interval 1s --fail-open false
step update --member bucket:www
prints static visit https://shop.a.example/
step update --redirect https://blog.eu.a.example
prints status=308 visit https://shop.a.example/
step update --redirect '' --member 192.168.1.20:80 --protocol http --compression false
step update --access-log --trusted-proxy 10.0.0.0/8 --timeout-member-data 2h --timeout-client-pause 5m --request-body-limit 1MiB
step update --https-only
prints status=421 visit http://shop.a.example/
step update --https-only false
prints status=308 visit http://shop.a.example/
step update --certificate mine.pem --key mine.key
step update --acme --acme-challenge dns-01
prints status=200 visit https://shop.a.example/
step update --host shop.a.example,store.a.example
request store.a.example
step update --name store
step site update store --name shop.a.example

# Later listeners get the site's settings and policies.
step photon lb --project a policy create shop.a.example --name hidden --if 'path starts with /hidden' --reject
step photon lb --project a listener create shop.a.example 8443 --protocol https --pool shop.a.example
holds 'all(.timeout_member_data_ms == 7200000 and .access_log and .trusted_proxies == ["10.0.0.0/8"])' --project a listener list shop.a.example
for port in 443 8443; do prints status=403 visit "https://shop.a.example:$port/hidden"; done
step photon lb --project a policy delete shop.a.example hidden
prints status=200 visit https://shop.a.example:8443/hidden

# A live record becomes a managed one in one step.
as a dns record create a.example live A 192.168.1.10
refused live.a.example update --dns-name shop.a.example,live.a.example
step update --dns-name shop.a.example,store.a.example,live.a.example --replace-dns-records
refused 'belongs to load balancer' as a dns record delete a.example live A

step site add one.a.example --member 192.168.1.20:80 --certificate mine.pem --key mine.key --address 192.168.1.10
step site remove one.a.example
step as a dns zone create eu.a.example
step as a dns record create a.example mail._domainkey.shop TXT v=DKIM1
step as a dns record delete a.example mail._domainkey.shop TXT
step refused blog.eu.a.example as a dns zone delete eu.a.example --yes
step as a dns zone create us.a.example
step as a dns zone delete us.a.example --yes

step photon lb public-address set 192.168.1.11
eventually prints 192.168.1.11 resolve blog.eu.a.example
step photon lb public-address delete
eventually prints 192.168.1.10 resolve blog.eu.a.example

# The old address serves until its TTL has passed.
ttl=$(dig +noall +answer -p 5300 @192.168.1.10 shop.a.example | awk '{ print $2; exit }')
moved=$SECONDS
step update --address 192.168.1.11
[[ $(resolve shop.a.example) == 192.168.1.11 ]]
WITHIN=$((ttl + 90)) eventually fails request shop.a.example 192.168.1.10
((SECONDS - moved >= ttl))
photon lb address-pool create office --range 192.168.1.200-192.168.1.201 --interface eth0
step update --address-pool office
prints 192.168.1.20 resolve shop.a.example
step update --address all
request shop.a.example 192.168.1.10

touch stop
wait "${clients[@]}"
[[ ! -s failures ]] || { cat failures >&2 && exit 1; }
