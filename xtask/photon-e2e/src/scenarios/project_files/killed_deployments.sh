#!/bin/bash
# Kills `photon apply` at each step of a deployment that adds, rebuilds and removes an instance, while a customer uses
# the shop. A repeat must reach the same state.
# shellcheck source=/dev/null
. "$(dirname "$0")/shop.sh"

# kill_at STEP: kills the command when it announces the step, which may then be in flight.
# shellcheck disable=SC2154 # `plan` sets `consent`.
kill_at() {
    local line pid status=0
    "$PHOTON" apply shop.toml --prune --yes "${consent[@]}" 2> progress &
    pid=$!
    while IFS= read -r line; do
        echo "$line" >&2
        if [[ $line == *"[$1/"* ]]; then
            # This varies the call at which the step is cut off.
            sleep "0.$((RANDOM % 4))"
            kill -KILL $pid || true
        fi
    done < progress
    wait $pid || status=$?
    ((status == 137 || status == 0))
}

# A service finishes the call that was in flight, which a simultaneous run would report as a conflict.
is_settled() {
    photon export > settled.toml
    photon export | cmp - settled.toml && photon -o json vm list | jq -e 'all(.state != "deleting")'
}

up
open_shop
mkfifo progress
start_customer
names=(web-1 web-3)
steps=1
for ((step = 1; step <= steps; step++)); do
    echo "== Killed at step $step" >&2
    new=${names[step % 2]}
    sed -i "s/^web-[13] =/$new =/" shop.toml
    release "release-$step"
    plan
    steps=$(jq '.steps | length' plan.json)
    kill_at $step
    eventually is_settled
    deploy
    serves "release-$step" web-2 "$new"
    photon -o json storage key list | jq -e --arg new "$new" 'map(.instance) | sort == (["web-2", $new] | sort)'
    photon -o json vm volume list | jq -e 'length == 2'
    no_request_failed
done
stop_customer
echo "killed at each of $steps steps; $(wc -l < orders.log) orders, and none failed" > notes
stop n1 TERM
