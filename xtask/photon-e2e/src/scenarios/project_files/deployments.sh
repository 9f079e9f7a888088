#!/bin/bash
# The shop is deployed again while a customer uses it. Good versions cost no request, and bad ones stop.
# shellcheck source=/dev/null
. "$(dirname "$0")/shop.sh"

identities() { photon -o json vm list | jq -c 'map([.name, .id, .interfaces[0].mac_address]) | sort'; }
# stops TEXT [OPTIONS]: two runs in a row fail with TEXT.
stops() {
    for _ in 1 2; do
        refused "$1" photon apply shop.toml --prune --yes --allow-destroy=instance.web-{1,2} "${@:2}"
        visit
    done
}

up
namespace n2
cable n2 11
up_at n2 --name n2 --join "$(join_token)" --no-object-disks
eventually prints n2 photon net machine list
eventually prints n2 photon vm machine list
open_shop
before=$(identities)
start_customer

echo '== A new script' >&2
release second
refused '--allow-destroy instance.web-1' photon apply shop.toml --yes
deploy
serves second web-1 web-2
no_request_failed

echo '== More memory' >&2
sed -i 's/512M/576M/' shop.toml
deploy
prints 576 of web-2 .memory_mib
no_request_failed

echo '== A new image' >&2
sed -i 's/"debian:13"/"next"/' shop.toml
printf '[image.next]\nfile = "guest/disk.qcow2"\n' >> shop.toml
deploy
prints "$(photon -o json image show next | jq -r .id)" photon -o json vm show web-1
prints "$before" identities
no_request_failed

echo '== A third instance, and one less' >&2
sed -i '/^web-2 =/{p;s/web-2/web-3/}' shop.toml
deploy
serves second web-3
sed -i '/^web-3 =/d' shop.toml
deploy
prints "$before" identities
no_request_failed

echo '== A script that never serves' >&2
printf '#!/bin/sh\nwhile echo the script is broken; do sleep 1; done\n' > user-data.sh
plan
refused 'the deployment has stopped' apply --health-timeout 30s
prints '| the script is broken' cat refusal.log
stops 'the deployment has stopped' --health-timeout 2s
prints 1 drained
release second
deploy
serves second web-1 web-2
no_request_failed

echo '== An image that cannot be fetched' >&2
sed -i 's/image = "next"/image = "ubuntu:24.04"/' shop.toml
stops 'could not fetch image ubuntu:24.04'
sed -i 's/"ubuntu:24.04"/"next"/' shop.toml
photon diff shop.toml
stop_customer

echo '== A node that is down' >&2
remote=$(photon -o json vm list | jq -er '.[] | select(.machine == "n2") | .name')
end_all n2
eventually prints 'is down' photon vm show "$remote"
eventually prints down photon lb show shop.example.org
start_customer
release third
stops "instance.$remote is on node n2, which is down"
release second
photon diff shop.toml
up_at n2
serves second web-1 web-2
stop_customer
echo "$(wc -l < pages.log) pages and $(wc -l < orders.log) orders, and none failed" > notes
stop n2 TERM
stop n1 TERM
