#!/bin/bash
# The context that `photon token create` suggests reaches FlareDB, and a context needs no other service.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
umask 077
# using CONTEXTS ARGUMENTS...
using() { PHOTON_CONFIG=$PWD/$1.toml photon "${@:2}"; }

up
photon project create shop
photon dns domain grant shop.test shop
cp data/pki/ca.crt .

using alone context set db --ca ca.crt --token-file data/pki/admin.token --flaredb-endpoint https://127.0.0.1:7001
eventually prints 2097152 using alone project limit shop --db-space 2M
id=$(using alone -o json project show shop | jq -er 'select(.db_space_bytes_max == 2097152) | .id')
using alone -o json project show "$id" | jq -e '.name == "shop"'
refused absent using alone project show absent
using alone db create carts --size 1M --project shop

for issuer in alone cloud; do
    using $issuer token create $issuer --project shop --role editor > $issuer.token 2> hint
    read -ra command < <(grep 'photon context set' hint)
    using member "${command[@]:1}"
    eventually prints carts using member db list
    eventually prints 2097152 using member project show
done
# A member is not taken for an operator, with or without access to a node's files.
prints shop.test using member dns domain list
using member context update cloud --ca ca.crt
prints shop.test using member dns domain list
using member -o json status | jq -e 'any(.process == "flaredb/1" and .why == "")'
stop cloud TERM
