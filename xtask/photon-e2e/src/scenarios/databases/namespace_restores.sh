#!/bin/bash
# A user's namespace of several pages through each kind of restore, and through the recovery of a lost quorum.
# shellcheck source=/dev/null
. "$(dirname "$0")/../selection/common.sh"

digest() { by ada -o json db record scan "$1" | jq -c 'map([.key, .value])' | sha256sum; }
left_ms() { by ada -o json db record get "$1" lease | jq -e .ttl_ms; }
# The lease has no more time than before the backup, and has lost only what has passed since the given second.
has_its_time() {
    local left
    left=$(left_ms "$1")
    ((left <= saved_left && left >= later_left - ($(date +%s) - $2 + 1) * 1000))
}
restore() { photon restore backups/*.tar.age --data n1 --yes "$@"; }
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'correct horse battery' > passphrase

up
photon project create shop
create_user ada
for project in default shop; do
    photon role grant editor --user ada --project $project
    photon project limit $project --db-space 1M
done
log_in ada ada --project shop < ada.password
is_known ada
by ada db create carts --size 1M
by ada db create carts --size 1M --project default
by ada -o json db list --all-projects | jq -e 'map(.project_name) == ["default", "shop"]'
jq -n --arg namespace "$(photon -o json project show shop | jq -r .id)/carts" \
    '{$namespace, writes: [range(900) | {key: @base64, put: ("x" * 1000 | @base64)}]}' |
    from pc -f -H "Authorization: Bearer $(< n1/pki/admin.token)" --json @- https://192.168.1.10:7001/photon.flaredb.v1.KvCas/Commit
by ada db record put carts lease holder --ttl 2h
saved=$(digest carts)
mkdir backups
saved_left=$(left_ms carts)
photon backup create "$PWD/backups" --data n1
later_left=$(left_ms carts)
by ada db record put carts lease holder

by ada db record put carts newer 1
refused 'add --project' restore --namespace carts
refused 'no namespace absent' restore --namespace absent
refused budget restore --namespace carts --project shop --as copy
photon project limit shop --db-space 2M
copied_at=$(date +%s)
restore --namespace carts --project shop --as copy
prints "$saved" digest copy
has_its_time copy "$copied_at"
refused 'exists already' restore --namespace carts --project shop --as copy
restore --namespace carts --project shop --dry-run
by ada db record get carts newer
restore --namespace carts --project shop
prints "$saved" digest carts

# A project that is newer than the backup keeps its namespace.
lab=$(photon -o json project create lab | jq -r .id)
photon project limit lab --db-space 1M
photon db create notes --size 1M --project lab
photon db record put notes greeting hello --project lab
restore 2> restore.log
prints "photon db --project $lab" cat restore.log
prints hello photon db record get notes greeting --project "$lab"
photon db delete notes --project "$lab" --yes

stop n1 TERM
photon node recover --data n1 --yes
up
eventually prints "$saved" digest copy
has_its_time copy "$copied_at"

stop n1 TERM
mv n1 lost
restore
started_at=$(date +%s)
up
log_in ada ada --project shop < ada.password
eventually prints "$saved" digest carts
has_its_time carts "$started_at"
by ada db record put carts newer 2
# The rebuilt voter has FlareDB's shared name.
from pc --connect-to ::192.168.1.10: -o /dev/null https://flaredb.photon.invalid:7001/
