#!/bin/bash
# The console and OpenStack clients give IDs. Their changes are found by name, but not by another project.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# call TOKEN_FILE PORT RPC REQUEST
call() { curl -sS --cacert n1/pki/ca.crt --oauth2-bearer "$(cat "$1")" --json "$4" "https://192.168.1.10:$2/photon.$3"; }

up
head -c 1M /dev/zero > empty.raw
photon image import empty.raw --name empty
photon vm launch empty ledger --off --no-network --memory 64M
photon net create ledger
photon lb create ledger --listen 8099 --member 192.168.1.20:80
tenant stranger
eventually as stranger vm list

while read -r command field port rpc options; do
    id=$(photon -o json "$command" list | jq -r '.[] | select(.name == "ledger").id')
    request="{\"$field\": \"$id\"$options}"
    prints not_found call stranger.token "$port" "$rpc" "$request"
    prints "$id" photon audit --project stranger
    call n1/pki/admin.token "$port" "$rpc" "$request"
    prints "$id" photon audit "$field=ledger" --action delete --outcome ok
done << 'END'
vm instance 7205 plasmavmc.v1.Instances/DeleteInstance
net network 7204 prismnet.v1.Networks/DeleteNetwork
lb load_balancer 7203 fiberlb.v1.LoadBalancers/DeleteLoadBalancer ,"cascade":true
END
photon audit --project stranger > entries
fails grep ledger entries
