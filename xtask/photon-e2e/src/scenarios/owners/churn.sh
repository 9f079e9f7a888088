#!/bin/bash
# Resources that span services are created and deleted at random, while commands are interrupted and services crash.
# After each round the services agree with a model, and at the end nothing is left. SEED chooses the steps.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

ROUNDS=6
STEPS_PER_ROUND=15
KINDS=(balancer site instance image)
SERVICES=(fiberlb prismnet plasmavmc flashdns lightningstor flaredb)
NOT_FOUND=3
CONFLICT=4
RANDOM=$((10#${SEED: -9}))
export WITHIN=150
declare -A exists

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop -keyout site.key -out site.pem \
    -addext 'subjectAltName=DNS:*.shop.example' 2> /dev/null

# The commands of each kind, which get a slot's number.
create_balancer() { shop lb create "balancer$1" --listen "500$1/tcp" --subnet shop --address "10.1.0.10$1"; }
delete_balancer() { shop lb delete "balancer$1" --cascade; }
create_site() {
    shop lb site add "site$1.shop.example" --name "site$1" --dns-name "site$1.shop.example" --check none \
        --member 192.168.1.20:80 --certificate site.pem --key site.key
}
delete_site() { shop lb delete "site$1" --cascade; }
create_instance() { shop vm launch blank "instance$1" --memory 64M --no-key --network "shop,address=10.1.0.20$1"; }
delete_instance() { shop vm delete "instance$1"; }
create_image() { shop image import blank.raw --name "image$1" --format raw; }
delete_image() { shop image delete "image$1"; }

shop() { PHOTON_CONFIG=$PWD/shop.toml timeout --signal KILL "${LIMIT_S:-90}" "$PHOTON" --timeout-s 30 "$@"; }

# is_done EXIT_CODE COMMAND...: that code means that an earlier attempt has worked. The model checks it.
is_done() {
    local code=0
    "${@:2}" || code=$?
    ((code == 0 || code == $1))
}

# toggle KIND SLOT
toggle() {
    local verb=create code=$CONFLICT victim pid
    if [[ -v exists[$1$2] ]]; then verb=delete code=$NOT_FOUND; fi
    echo "$verb $1$2" >&2
    case $((RANDOM % 5)) in
        0) LIMIT_S=0.$((RANDOM % 4))$((RANDOM % 9 + 1)) "${verb}_$1" "$2" &> interrupted.log || true ;;
        1)
            victim=${SERVICES[RANDOM % ${#SERVICES[@]}]}
            eventually pid_of "$victim"
            pid=$(cat last.log)
            echo "killing $victim" >&2
            "${verb}_$1" "$2" &> interrupted.log &
            # This places the fault within the command.
            sleep "0.$((RANDOM % 3))$((RANDOM % 10))"
            kill_and_wait "$pid"
            wait $! || true
            ;;
    esac
    eventually is_done $code "${verb}_$1" "$2"
    if [[ $verb == create ]]; then exists[$1$2]=1; else unset "exists[$1$2]"; fi
}

# expected PATTERN: the model's names that match.
expected() { printf '%s\n' "${!exists[@]}" | { grep -E "$1" || true; } | sort | xargs; }
# actual FILTER ARGUMENTS...
actual() { photon -o json "${@:2}" | jq -r ".[] | $1" | sort | xargs; }
# is_equal PATTERN FILTER ARGUMENTS...
is_equal() {
    local found
    found=$(actual "${@:2}") || return
    [[ $found == "$(expected "$1")" ]] || { echo "${*:3} has [$found], not [$(expected "$1")]" && return 1; }
}
agrees() {
    local slot
    is_equal 'balancer|site' .name lb list --project shop &&
        is_equal site .name lb certificate list --project shop &&
        is_equal instance .name vm list --project shop &&
        is_equal image '.name | select(. != "blank")' image list --project shop &&
        is_equal 'balancer|instance' '.owner | split(" ") | last // "unowned"' net port list --project shop || return
    (($(image_data | grep -c /disk) == $(count true image list))) || { image_data && return 1; }
    for slot in 1 2 3; do
        [[ $(resolve "site$slot.shop.example") == "${exists[site$slot]:+192.168.1.10}" ]] || { echo "DNS of site$slot" && return 1; }
    done
}

for _ in $(seq $ROUNDS); do
    for _ in $(seq $STEPS_PER_ROUND); do
        toggle "${KINDS[RANDOM % ${#KINDS[@]}]}" $((RANDOM % 3 + 1))
    done
    eventually agrees
done
for name in "${!exists[@]}"; do toggle "${name%?}" "${name: -1}"; done
eventually agrees
eventually as shop image delete blank
eventually has_no_image_data
as shop net delete shop
as shop dns zone delete shop.example
eventually photon project delete shop
eventually photon storage doctor
fails grep -r 'panicked at\|modified externally' n1/logs
