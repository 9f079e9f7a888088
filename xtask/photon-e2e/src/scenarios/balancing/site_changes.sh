#!/bin/bash
# Ordinary changes keep a site up: more certificates, a drained canary, and members by host name.
# shellcheck source=/dev/null
. "$(dirname "$0")/site.sh"

# hosts STANDBY_ADDRESS
hosts() { printf '127.0.0.1 localhost\n192.168.1.20 primary.test\n%s standby.test\n' "$1" > hosts; }
hosts 192.168.1.21
mount --bind hosts /etc/hosts
up

for site in shop blog wiki; do
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$site -keyout $site.key -out $site.pem \
        -addext subjectAltName=DNS:$site.example
    photon lb certificate create $site --certificate $site.pem --key $site.key
done
serves() { curl -fsS --cacert "$1.pem" --connect-to ::192.168.1.10: "https://$1.example/"; }
photon lb create tls --listen 443 --certificate shop --member 192.168.1.20:80
for site in blog wiki; do photon lb listener update tls-443 --sni-certificate $site; done
for site in shop blog wiki; do serves $site; done
refused --remove-sni-certificate photon lb certificate delete blog
photon lb listener update tls-443 --remove-sni-certificate blog
fails serves blog
serves wiki
photon lb listener update tls-443 --sni-certificate '' --sni-certificate blog
fails serves wiki
photon lb listener update tls-443 --allow 192.168.1.0/24
photon lb listener update tls-443 --allow 10.0.0.0/8 2> remarks
prints 'no longer has: 192.168.1.0/24' cat remarks

# Prints the members that serve 40 requests.
servers() { curl -sS 'http://192.168.1.10/[1-40]' | cut -d' ' -f1 | sort -u | paste -sd' '; }
photon lb create web --listen 80 --member primary.test:80
photon lb pool create web canary --member 192.168.1.21:80
photon lb policy create web --name rollout --split web=50,canary=50
[[ $(servers) == '192.168.1.20 192.168.1.21' ]]
photon lb member drain canary 192.168.1.21:80
[[ $(servers) == 192.168.1.20 ]]
refused 'listener web-80, in policy rollout' photon lb pool delete canary
photon lb policy delete web rollout

# A name keeps its settings while its only address belongs to another member.
photon lb member add web standby.test:80 --backup
[[ $(servers) == 192.168.1.20 ]]
photon lb member update web 192.168.1.21:80 --weight 7
hosts 192.168.1.20
eventually holds 'length == 1' member list web
photon lb member update web standby.test:80 --state off
hosts 192.168.1.21
eventually holds '.[1] | .backup and .weight == 7 and (.admin_state_up | not)' member list web

photon lb pool update web --check http:/named --check-interval-ms 500 --fail-open false
eventually test -s checked.log
prints primary.test cat checked.log
refused 'without placeholders' photon lb listener update web-80 --set-response-header 'Link: https://{host}/'
refused 'only the placeholders' photon lb policy create web --to-url 'https://a.example/{path}'
