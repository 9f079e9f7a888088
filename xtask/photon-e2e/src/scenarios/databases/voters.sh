#!/bin/bash
# On three voters with ChainFire stopped, a node restarts, and its DNS, S3 and load balancers serve and accept changes.
# Then the first voter loses both database directories, and rejoins by itself.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
declare -A pids
head -c 100000 /dev/urandom > payload

# create NAME PORT: a zone, an object and a load balancer, through n3.
create() {
    on n3 dns zone create "$1.test"
    on n3 storage bucket create "$1"
    on n3 storage object put payload "$1/object"
    on n3 lb create "$1" --listen "$2/tcp" --member 192.168.1.20:80
}

# serves NAME PORT: n3 does.
serves() {
    eventually prints hostmaster dig @192.168.1.12 -p 5300 +short +tries=1 SOA "$1.test"
    rm -f fetched
    eventually on n3 storage object get "$1/object" fetched
    cmp fetched payload
    eventually prints 'pc sees 192.168.1.12' ask pc "192.168.1.12:$2"
}

# With an invalid configuration, `photon up` does not restart ChainFire.
stop_chainfire() {
    local config
    config=$(ls "$1"/config/chainfire-[0-9]*.toml)
    cp "$config" "$1.chainfire"
    echo 'unknown_key = 1' >> "$config"
    kill -KILL "$(pgrep -P "${pids[$1]}" -x chainfire)"
    eventually grep -q 'so it is not restarted' "$1.log"
}

up
join 2 --voter
join 3 --voter
eventually disks_are_settled 3
serve pc 80
create before 8081

for node in n1 n2 n3; do stop_chainfire $node; done
stop n3 TERM
up_at n3
refused '' pgrep -P "${pids[n3]}" -x chainfire
refused '' grep 'is not ready' <(grep -v chainfire n3.log)
serves before 8081
create after 8082
serves after 8082
# A new project and its token work at the restarted node, and ChainFire's absence is reported.
on n3 project create shop
(umask 077 && on n3 token create shop --project shop --role editor > shop.token)
as shop context set remote --ca n1/pki/ca.crt --token-file shop.token --flashdns-endpoint https://192.168.1.12:7201
eventually as shop dns zone create shop.test
refused chainfire on n3 doctor

# A ChainFire that runs without a quorum does not hold up the start either.
stop n3 TERM
cp n3.chainfire n3/config/chainfire-[0-9]*.toml
up_at n3
prints 'The services run without it' cat n3.log
serves after 8082

stop n2 TERM
cp n2.chainfire n2/config/chainfire-[0-9]*.toml
up_at n2
stop n1 TERM
cp n1.chainfire n1/config/chainfire-1.toml
rm -r n1/flaredb-1 n1/chainfire-1
up
photon status --wait-s 60
prints after.test photon dns zone list
for node in n3 n2 n1; do stop $node TERM; done
