#!/bin/bash
# Mistakes at the first start, a later address and a changed one, a laptop, the API, and the daily commands.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

export PHOTON_CONFIG=$PWD/n1.toml
serve n1 9000
refused 'not an address of this node' photon up --data n1 --address 10.0.0.1
refused '127.0.0.1:9000 is in use' photon up --data n1
[[ ! -e n1 ]]
start n1 "$PHOTON" up --data n1 --port s3=9001,dns=53
head -c 100000 /dev/urandom > object
photon dns zone create example.org
photon -o json storage bucket create kept | jq -e .message
photon storage object put object kept/one
prints 'tolerates no failure' photon doctor
prints serving photon logs flashdns --data n1

# api TOKEN CALL JSON
host=127.0.0.1
api() { curl -sS --cacert n1/pki/ca.crt -H "Authorization: Bearer $1" --json "$3" "https://$host:7206/photon.cloud.v1.$2"; }
operator=$(cat n1/pki/admin.token)
for name in shop gone; do api "$operator" Projects/CreateProject "{\"name\": \"$name\"}" | jq -e .id; done
prints 'deleted project gone' api "$operator" Projects/DeleteProject '{"project": "gone"}'
prints 'there is no project' api "$operator" Projects/DeleteProject '{"project": "--help"}'
admin=$(api "$operator" Tokens/CreateToken '{"name": "bob", "role": "admin"}' | jq -er .token)
eventually prints "operator's token" api "$admin" Tokens/CreateJoinToken '{"voter": true}'
prints bob api "$operator" Tokens/ListTokens '{}'
api "$operator" Tokens/RevokeToken '{"name": "bob"}'
eventually prints unauthenticated api "$admin" Nodes/ListNodes '{}'
photon storage bucket create of-shop --project shop

# An edited file still follows the address.
printf '\n# mine\n[disks]\ngrace_s = 77\n' >> n1/config/lightningstor.toml
for host in 192.168.1.10 192.168.1.9; do
    photon down --data n1
    ip address flush eth0 && ip address add $host/24 dev eth0
    start n1 "$PHOTON" up --data n1 --address $host --tls-san Cloud.Example.org
    photon status --wait-s 60
    has kept/one object
    for list in node 'storage disk' 'net machine'; do eventually prints $host eval "photon $list list"; done
done
prints $'# mine\n[disks]\ngrace_s = 77' cat n1/config/lightningstor.toml
prints hostmaster at pc dig +short @$host SOA example.org
for port in 9001 8773 9696 9876; do
    at pc curl -sS --cacert n1/pki/ca.crt --resolve cloud.example.org:$port:$host https://cloud.example.org:$port/
done

read -ra line < <(photon token create ada --project shop --role editor --login)
refused 'not logged in' as ada login $host --token "${line[-1]}" --ca-sha256 "$(printf %064d 0)"
[[ ! -e ada.toml ]]
as ada "${line[@]:1}"
eventually as ada storage object put object of-shop/one
as ada -o json storage bucket ls | jq -e 'map(.name, .Name) == ["of-shop", "of-shop"]'
refused operator as ada token list

token=$(api "$operator" Tokens/CreateJoinToken '{}' | jq -er .token)
photon token revoke --join "$(photon -o json token list --join | jq -r '.[0].id')"
refused 'unknown join token' on pc up --data pc --name pc --join "$token"
photon down --data n1
