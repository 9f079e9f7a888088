# shellcheck shell=bash
# The tutorial's shop, with a customer at the pc who keeps reading its page and placing orders.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

visit() { at pc curl -fsS -m 20 --cacert cert.pem --resolve shop.example.org:443:192.168.1.10 https://shop.example.org "$@"; }

# serves TEXT INSTANCE...: each instance answers with this text.
serves() {
    local name
    for name in "${@:2}"; do eventually prints "$1 $name" visit; done
}

open_shop() {
    mirror_debian
    photon image catalog update --mirror http://198.51.100.7
    type_shop_tutorial
    serves from web-1 web-2
    cp user-data.sh original.sh
}

# release TEXT: changes the script, so that the page ends with TEXT and the instance's name.
release() { sed "s/%s from %s/%s $1 %s/" original.sh > user-data.sh; }

# Writes plan.json, and sets `consent` to the options that allow all its losses.
plan() {
    photon -o json diff shop.toml --prune > plan.json || (($? == 2)) || return
    mapfile -t consent < <(jq -r '.steps[] | select(.loses) | "--allow-destroy=" + .resource' plan.json)
    jq -e '.steps | all(.interrupts == [])' plan.json
}
# shellcheck disable=SC2120 # Other scripts pass options.
apply() { photon apply shop.toml --prune --yes "${consent[@]}" "$@"; }

drained() { photon -o json lb member list shop.example.org | jq -r 'map(select(.drained_by != "")) | length'; }

deploy() {
    plan
    apply
    photon diff shop.toml --prune
    prints 0 drained
}

start_customer() {
    rm -f closing
    until [[ -e closing ]]; do
        visit >> pages.log 2>> failures.log || true
        visit --data 'one teapot' >> orders.log 2>> failures.log || true
        sleep 0.1
    done &
    customer=$!
}

no_request_failed() { ! grep . failures.log >&2; }

# Also checks that the bucket has every order.
stop_customer() {
    touch closing
    wait "$customer"
    no_request_failed
    photon storage object list shop/orders/ | grep -oE '[0-9a-f-]{36}' | sort > stored.log
    cut -d' ' -f1 orders.log | sort | diff - stored.log >&2
}
