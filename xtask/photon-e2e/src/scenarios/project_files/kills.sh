#!/bin/bash
# Kills `photon apply` at each step of a creation, an update and a deletion. A repeat must reach the same state.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

declare -A arguments=([create]=app.toml [update]='app.toml --var release=2 --var size=2M' [delete]=empty.toml)
phases=(create update delete)

# kill_at STEP FILE [OPTIONS]: kills the command when it announces the step, which may then be in flight.
# shellcheck disable=SC2154 # `plan` sets `consent`.
kill_at() {
    local line pid status=0
    plan shop "${@:2}"
    (($1 <= $(jq '.steps | length' plan.json))) || return 0
    PHOTON_CONFIG=$PWD/contexts/shop/contexts.toml "$PHOTON" apply "${@:2}" --prune --yes "${consent[@]}" 2> progress &
    pid=$!
    while IFS= read -r line; do
        if [[ $line == *"[$1/"* ]]; then kill -KILL $pid || true; fi
        echo "$line" >&2
    done < progress
    wait $pid || status=$?
    # The command can finish before the signal arrives.
    ((status == 137 || status == 0))
    kills=$((kills + (status == 137)))
}

# A service finishes the call that was in flight, which a simultaneous run would report as a conflict.
is_settled() {
    shop export --name app > settled.toml && exports shop settled.toml &&
        shop -o json vm list | jq -e 'all(.state != "deleting")'
}

instance_has_the_only_key() {
    shop -o json storage key list | jq -e 'length == 1'
    prints release curl -fsS --cacert n1/pki/ca.crt --aws-sigv4 aws:amz:us-east-1:s3 --user "$(key_of_instance)" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' https://192.168.1.10:9000/media/index.html
}

mkfifo progress
steps=0
for phase in "${phases[@]}"; do
    read -ra options <<< "${arguments[$phase]}"
    converge shop "${options[@]}"
    steps=$(jq "[(.steps | length), $steps] | max" plan.json)
    shop export --name app > "after-$phase.toml"
done

kills=0
for ((step = 1; step <= steps; step++)); do
    for phase in "${phases[@]}"; do
        echo "== $phase, killed at step $step" >&2
        read -ra options <<< "${arguments[$phase]}"
        kill_at $step "${options[@]}"
        eventually is_settled
        converge shop "${options[@]}"
        exports shop "after-$phase.toml"
        if [[ $phase != delete ]]; then instance_has_the_only_key; fi
    done
done
((kills > steps))
echo "a repeat finished each of $kills killed runs" > notes
stop n1 TERM
