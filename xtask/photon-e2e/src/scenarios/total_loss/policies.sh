#!/bin/bash
# A restore follows the declared policy of each record, in place and on a new host.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/data.sh"

# flaredb COMMAND KEY VALUE: reads or writes a record directly.
flaredb() { data/bin/flaredb "$1" "$(cut -d/ -f2 <<< "$2")" "${@:2}"; }
# put KEY KIND RECORD
put() { flaredb put "$1" "{\"kind\": \"$2\", \"schema\": 1, \"record\": $3}"; }
exists() { flaredb get "$1" > /dev/null; }
is_absent() { refused 'there is no record' flaredb get "$1"; }

target=/plasmavmc/backup-targets/offsite
put_target() {
    put $target BackupTarget "$(jq -nc --arg key "$1" \
        '{endpoint: "", region: "", bucket: "", prefix: "", access_key: $key, sealed_secret_key: "", ca_pem: ""}')"
}
deletion=/plasmavmc/deletions/lost/01900000-0000-7000-8000-000000000001
orphans=/plasmavmc/orphans/lost
stats=/fiberlb/stats/0/lost
token_use=/token-uses/$(sha256sum < /dev/null | cut -c-64)

start cloud "$PHOTON" up --data data
photon project create shop
(umask 077 && photon token create shop --project shop --role editor > shop.token)
PHOTON_CONFIG=shop.toml photon context set shop --ca data/pki/ca.crt --token-file shop.token \
    --lightningstor-endpoint https://127.0.0.1:7202
put_target leaked
put $deletion Deletion '{}'
put $orphans Orphans '{"volumes": {}}'
put /flashdns/later/record Later '{}'
truncate -s 1M blank.raw
photon image import blank.raw --name blank
photon vm launch blank web --no-network --off
photon storage bucket create outside
photon -o json storage key create > outside.json
jq -j .secret_key outside.json > outside.secret
photon vm backup target add outside s3://outside --endpoint http://127.0.0.1:9000 \
    --access-key "$(jq -r .access_key outside.json)" --secret-key-file outside.secret
photon vm backup schedule web --every 10s --keep 1 --target outside
back_up data 100000

put_target rotated
flaredb delete $deletion
put $stats Stats '{"listeners": {}}'
put "$token_use" TokenUse '{"unix_ms": 1}'
echo 'an imported secret key' > secret
photon storage key import imported --secret-key-file secret
photon project create newer
data/bin/flaredb scan photon --prefix /photon/accounts/ | grep -o '/photon/accounts/[0-9]*' > accounts

photon restore local --data data --yes 2> restore.log
grep -q 'no restore policy .*/flashdns/later/record' restore.log
prints rotated flaredb get $target
is_absent $deletion
exists $stats
exists "$token_use"
while read -r account; do exists "$account"; done < accounts
PHOTON_CONFIG=shop.toml eventually refused 'reserved for another project' \
    photon storage key import imported --secret-key-file secret
exists $orphans
stop cloud TERM

photon restore "$PWD/repository" --data data --rebuild --yes
start cloud "$PHOTON" up --data data
is_restored 127.0.0.1
prints leaked flaredb get $target
is_absent $deletion
is_absent $orphans
# The schedule is overdue, so an attempt would have replaced this error.
problems() { photon doctor || true; }
eventually prints 'the last scheduled backup has failed' problems
prints 'paused by a restore' photon -o json vm show web
photon vm backup schedule web --every 1d --target outside
[[ $(photon -o json vm show web) != *'paused by a restore'* ]]
stop cloud TERM
