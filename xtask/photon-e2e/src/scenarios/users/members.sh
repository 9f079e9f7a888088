#!/bin/bash
# A project's members manage its tokens, and the audit log shows what they changed.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

up
photon project create shop
for user in ada vic; do create_user $user; done
photon role grant editor --user ada --project shop
photon role grant viewer --user vic --project shop
photon token create deploy --project default --role editor
photon token create monitor --project shop --role viewer
for user in ada vic; do log_in $user $user < $user.password; done

by ada token create deploy --role editor > deploy.token
by vic token create report --role viewer --expires-in 1h
refused 'own in project shop' by vic token create more --role editor
refused 'own in project shop' by ada token create more --role admin
refused 'may not revoke' by vic token revoke deploy
refused 'may not revoke' by ada token revoke monitor
by ada token revoke report
by vic -o json token list | jq -e 'map([.name, .owner]) == [["deploy", "ada"], ["monitor", null]]'
by vic -o json project list | jq -e 'map(.name) == ["shop"]'
by vic -o json role list | jq -e 'map(.user) == ["ada", "vic"]'
refused 'of project shop may not read the cluster, so ListUsers is denied' by ada user list
refused 'may not' by ada user hand-over ada --all
mint() {
    from pc https://192.168.1.10:7206/photon.cloud.v1.Tokens/CreateToken --oauth2-bearer "$(cat deploy.token)" \
        --json '{"name": "child", "role": "viewer"}'
}
eventually prints permission_denied mint

by ada dns zone create shop.test
by ada dns record create shop.test www A 192.0.2.1
by ada dns record delete shop.test www A
by ada dns key create shop.test router --update > tsig.key
update() { printf 'server 192.168.1.10 5300\nupdate add dynamic.shop.test 60 A 192.0.2.7\nsend\n' | nsupdate -k tsig.key; }
update
by ada net group create web
by ada net group allow web tcp:5432 --from 10.0.0.0/8
key=$(photon -o json storage key create --project shop | jq -r .access_key)
photon project limit shop --buckets 77
photon net access open
fails log_in typo "$(cat ada.password)" <<< ada
by vic audit --all > entries
for text in 'tcp:5432 from 10.0.0.0/8' 'dynamic.shop.test. A' data=192.0.2.1 "$key" buckets_max=77; do
    prints "$text" cat entries
done
photon -o json audit www --action delete | jq -e 'map(.user) == ["ada"]'
prints closed=0 photon audit --action UpdateAccessPolicy
fails grep -rFi -- "$(cat ada.password)" n1/*/audit

prints router. photon user disable ada
eventually prints unauthenticated mint
eventually refused REFUSED update
photon token revoke deploy --project shop
photon -o json token list | jq -e 'map([.name, .project_name]) == [["deploy", "default"], ["monitor", "shop"]]'
