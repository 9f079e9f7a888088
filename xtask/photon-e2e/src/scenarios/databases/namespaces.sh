#!/bin/bash
# A project's namespace from its budget to the project's deletion: the guide, a second project, guests and restores.
# shellcheck source=/dev/null
. "$(dirname "$0")/../selection/common.sh"

root=$(realpath "$(dirname "$0")/../../../../..")
guide() { sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$root/docs/guides/flaredb.md"; }
connects() { at "$1" socat -u /dev/null "TCP:192.168.1.10:$2,connect-timeout=0.3"; }
exits_with() {
    local code=0
    "${@:2}" || code=$?
    ((code == $1))
}
records() { by shop -o json db record scan "$1" | jq -c "map(${2:-.})"; }
restore() { photon restore backups/*.tar.age --data n1 --yes "$@"; }

up
for project in shop bank; do
    photon project create $project
    log_in_with_token $project $project
    photon net create $project --project $project --subnet 10.1.0.0/24 --nat true
    guest $project n1 $project $project 10.1.0.10
    eventually connects $project 9000
done

# Without a budget.
refused budget by shop db create carts --size 1M
refused 'may not' by shop project limit shop --db-space 1G
fails connects shop 7001

# The guide, with its example in a guest.
ln -s n1/pki/ca.crt .
guide sh | sed -e "s|/usr/share/photon|$root/flaredb/flaredb-proto|" -e "s|/usr/share/doc/photon|$root|" > typed.sh
(
    # shellcheck disable=SC2317 # The guide calls it.
    python3() { eventually connects shop 7001 && at shop /usr/bin/python3 "$@"; }
    . typed.sh
) > typed.log
prints "$(guide text)" cat typed.log
prints "$(guide python)" cat "$root/examples/flaredb/cart.py"
fails connects shop 2379
fails connects bank 7001
by shop -o json project show | jq -e '.db_space_bytes == 134217728 and .db_space_bytes_max == 1073741824'
refused budget by shop db resize carts 2G
exits_with 4 by shop db record put carts bob/book 2 --if-version 0
exits_with 3 by shop db record get carts absent
prints '"value":"Mg=="' from shop -H "Authorization: Bearer $(< cart.token)" \
    --json '{"namespace": "carts", "key": "YWRhL3Blbg=="}' https://192.168.1.10:7001/photon.flaredb.v1.KvCas/Get
photon -o json audit --project shop | jq -e 'map(.action) | contains(["CreateProjectNamespace", "ResizeProjectNamespace"])'

# Names are per project, even those of system namespaces.
photon project limit bank --db-space 2M
for name in carts photon; do
    by bank db create $name --size 1M
    by bank -o json db record scan $name | jq -e 'length == 0'
done
exits_with 3 by bank db record scan carts --project shop
exits_with 3 photon db record scan photon

# A restore in place keeps records, versions, history and budgets, and brings back no namespace.
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'correct horse battery' > passphrase
mkdir backups
photon backup create "$PWD/backups" --data n1
saved=$(records carts '[.key, .value]')
revision=$(by shop -o json db record put carts eve/ink 1 | jq .version)
by shop db record delete carts bob/book
by bank db delete photon --yes
photon project limit shop --db-space 2G
current=$(records carts)
restore
eventually prints "$current" records carts
prints eve/ink by shop db record watch carts --from "$revision" --count 1
photon -o json db list | jq -e 'map(.name) == ["carts", "carts"]'
eventually prints 2147483648 by shop project show

restore --namespace carts --project shop
prints "$saved" records carts '[.key, .value]'

# The end of a budget, and of a project.
photon project limit shop --db-space 0
eventually fails connects shop 7001
refused budget by shop db record get carts ada/pen
connects bank 7001
photon project create lab
photon project limit lab --db-space 1M
photon db create notes --size 1M --project lab
refused notes photon project delete lab --yes
photon db delete notes --project lab --yes
photon project delete lab --yes
