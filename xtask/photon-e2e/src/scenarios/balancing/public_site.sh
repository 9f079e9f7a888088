#!/bin/bash
# A wildcard certificate from Pebble, rewrites, splits, the access log and draining, after a plain `photon up`.
# shellcheck source=/dev/null
. "$(dirname "$0")/site.sh"

up
tenant shop
new_key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl req -x509 "${new_key[@]}" -subj /CN=old -keyout old.key -out old.pem
for name in root leaf; do openssl req -new "${new_key[@]}" -subj "/CN=$name" -keyout $name.key -out $name.csr; done
echo basicConstraints=critical,CA:TRUE > ca.ext
echo subjectAltName=IP:127.0.0.1 > leaf.ext
openssl x509 -req -in root.csr -signkey root.key -extfile ca.ext -out root.pem
openssl x509 -req -in root.csr -CA old.pem -CAkey old.key -extfile ca.ext -out cross.pem
openssl x509 -req -in leaf.csr -CA root.pem -CAkey root.key -extfile leaf.ext -out leaf.pem

echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000",
    "certificate": "leaf.pem", "privateKey": "leaf.key"}}' > pebble.json
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:5300 &> pebble.log &
eventually curl -fsS --cacert root.pem -o issuer.pem https://127.0.0.1:15000/roots/0
printf '\n[acme]\ndirectory = "https://127.0.0.1:14000/dir"\nca = "%s"\n' "$PWD/root.pem" >> n1/config/fiberlb.toml
reload

photon dns zone create shop.example
refused 'no zone holds' photon lb certificate create other --acme '*.other.example'
refused 'needs a DNS challenge in a zone of the operator' as shop lb certificate create mine --acme '*.shop.example'
photon lb --project shop create tls --listen 443 --acme '*.shop.example,shop.example' --member 192.168.1.20:80
for host in any.shop.example shop.example; do
    prints "host=$host" curl -sS --cacert issuer.pem --resolve $host:443:192.168.1.10 https://$host/
done
eventually prints NXDOMAIN dig -p 5300 @127.0.0.1 _acme-challenge.shop.example TXT

# A cross-certificate beside its root, OpenSSL's trust label, a key without its public part, and X.509 version 1.
{ openssl x509 -in leaf.pem -addtrust serverAuth && cat cross.pem root.pem && openssl ec -in leaf.key -no_public; } > all.pem
photon lb create odd --listen 8443 --certificate all.pem --member 192.168.1.20:80
curl -fsS --cacert old.pem https://127.0.0.1:8443/
openssl x509 -req -in leaf.csr -signkey leaf.key -out v1.pem
refused 'does not match' photon lb certificate update odd --certificate v1.pem --key root.key
photon lb certificate update odd --certificate v1.pem --key leaf.key
curl -fsS --cacert v1.pem --resolve leaf:8443:127.0.0.1 https://leaf:8443/

socat TCP4-LISTEN:81,fork,so-reuseport 'SYSTEM:echo taken' &> /dev/null &
eventually ask n1 127.0.0.1:81
refused 'taken by another program' photon lb create taken --listen 81

# Each request is one line, whatever it contains.
photon lb create web --listen 80 --member 192.168.1.20:80 --access-log
forged='"}{"time":"x","status":999}\n'
for version in --http1.1 --http2-prior-knowledge; do
    prints '/?q={"a":"<b>"}%0A ' get '80/?q={"a":"<b>"}%0A' $version -A "$forged"$'\t\xe2\x80\xa8\x9b.'
done
prints 400 status 80/ -A $'a\rb\e[2J'
prints 500 status 80/broken
eventually holds 'map(.status) == [200, 200, 400, 500]' logs web
[[ $(jq -r '.[1].user_agent' held.json) == "$forged%09%E2%80%A8%9B." ]]
holds 'length == 1 and (.[0] | .path == "/broken" and .member == "192.168.1.20:80" and .bytes_out > 0)' logs web -n 1
[[ $(jq -Rc fromjson n1/fiberlb/access-logs/*.log | wc -l) == 4 ]]
holds '.[0] | .requests == 3 and .errors == 1 and .active == 0 and .latency_mean_us > 0' member stats web
prints 'member="192.168.1.20:80"} 3' curl -sS http://127.0.0.1:7303/metrics
refused 'no load balancer' as shop lb logs "$(photon -o json lb pool list web | jq -r '.[0].load_balancer_id')"
refused 'no pool' as shop lb member stats "$(photon -o json lb pool list web | jq -r '.[0].id')"

photon lb policy create web --if 'path starts with /admin' --reject
photon lb policy create web --if 'host = admin.example' --reject
for path in admin %61dmin x/../admin /admin x/%2e%2e/admin x/..%2Fadmin 'x/..;/admin' %61dmin/..%2f; do prints 403 status "80/$path"; done
prints 403 status 80/ -H 'Host: Admin.example.:80'
prints 200 status 80/x//admin%20

photon lb listener update web-80 --remove-request-header X-User --set-request-header 'X-Real-IP: {client_ip}'
photon lb listener update web-80 --set-response-header 'Server: shop' --remove-response-header date
refused 'control characters' photon lb listener update web-80 --set-request-header $'A: b\r\nC: d'
refused 'any header except' photon lb listener update web-80 --remove-request-header content-length
prints 'user= ip=192.168.1.10' get 80/ -H 'x-user: root' -H 'X_User: root' -H 'X-Real-IP: forged'
[[ $(get 80/ -I | grep -iE '^(server|date)') == $'Server: shop\r' ]]
photon lb pool create web next --member 192.168.1.21:80
photon lb policy create web --name api --if 'path starts with /api' --to-pool next --strip-prefix /api/ --set-request-header 'Host: api'
prints '.21 /a?b host=api user= ip=192' get '80/api/a?b' --http2-prior-knowledge -d body
prints '.21 /?b ' get '80/api?b'
prints '.21 /apiary ' get 80/apiary
photon lb policy delete web api

# How many of 400 requests reach the pool `next`.
share() { curl -sS "$@" 'http://192.168.1.10/[1-400]' | awk '/^192.168.1.21/ { n++ } END { print n + 0 }'; }
refused 'not all 0' photon lb policy create web --split web=0,next=0
prints 'split web=3,next=1' photon lb policy create web --name canary --split web=3,next=1
refused 'in use' photon lb pool delete next
count=$(share) && ((count > 40 && count < 160)) || exit
for pool in web next; do photon lb pool update $pool --persistence cookie; done
(($(share -b '') % 400 == 0))
photon lb policy update web canary --split web=0,next=1
(($(share) == 400))

# A database primary: nothing goes to the replica, and connections end with the role.
touch 192.168.1.20.primary
photon lb create db --listen 82/tcp --member 192.168.1.20:80,192.168.1.21:80 --access-log \
    --check http:/primary --check-interval-ms 500 --fail-open false --close-on-down
exec 3<> /dev/tcp/192.168.1.10/82
is_alive
refused 'has 1 in progress' photon lb member drain db 192.168.1.20:80 --until-idle --idle-timeout-s 0
rm 192.168.1.20.primary
prints 'is idle' photon lb member drain db 192.168.1.20:80 --until-idle --idle-timeout-s 40
fails is_alive
fails get 82/
eventually holds 'map(.error) == ["member_gone", "no_member"] and .[0].bytes_in == 27' logs db
