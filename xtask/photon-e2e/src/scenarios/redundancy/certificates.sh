#!/bin/bash
# A cloud starts and heals after wrong clocks: alone or with a worker, stopped or running, on one node or all.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/clocks.sh"
YEAR=$((365 * 86400))

# is_valid NODE SECONDS_AHEAD. OpenSSL also checks the dates of the CA.
is_valid() { openssl verify -attime $((EPOCHSECONDS + $2)) -CAfile "$1/pki/ca.crt" "$1"/pki/*.crt; }
set_clocks() {
    set_clock n1 "$1"
    set_clock n2 "$2"
}
heals() {
    eventually is_valid n1 0
    eventually is_valid n2 0
    photon status --wait-s 90
    photon dns zone create "$1.test"
}
start_worker() {
    own_clock n2
    spawn_at n2 "$@"
    own_clock n1
}

# A cloud without an address is created so long ago that its CA will have expired.
PAST=$((-12 * YEAR))
own_clock n1
set_clock n1 $((PAST + 36000))
start n1 "$PHOTON" up --data n1
stop n1 TERM
set_clock n1 $PAST
start n1 "$PHOTON" up --data n1
is_valid n1 $PAST
stop n1 TERM
start n1 "$PHOTON" up --data n1 --address 192.168.1.10
namespace n2
cable n2 11
cp n1.clock n2.clock
start_worker --name n2 --join "$(join_token)"
is_up n2
login=$(photon login --print)
set_clocks 0 0
heals corrected
[[ $(photon login --print) == "$login" ]]

# Only the voter is wrong, while it runs.
for ahead in $YEAR -$YEAR; do
    set_clock n1 "$ahead"
    eventually is_valid n1 "$ahead"
    set_clock n1 0
    heals "voter$ahead"
done

# Both nodes stop with certificates from next year. The worker starts first.
set_clocks $YEAR $YEAR
eventually is_valid n2 $YEAR
stop n2 TERM
stop n1 TERM
set_clocks 0 0
start_worker
eventually grep 'not valid yet' n2/logs/flashdns.log
start n1 "$PHOTON" up --data n1
is_up n2
heals restarted

# Only the worker is wrong. Its fresh certificates still work, so it can report the cause.
set_clock n2 -36000
eventually refused 'minutes behind' photon status
set_clock n2 0
heals worker
