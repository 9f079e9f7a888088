# shellcheck shell=bash
# Helpers of the usage scenarios.

# holds FILTER ARGUMENTS...: jq's filter is true of what photon prints.
holds() {
    photon -o json "${@:2}" > figures.json || return
    jq -e "$1" figures.json || { cat figures.json && return 1; }
}

# warns TEXT ARGUMENTS...: photon succeeds, and warns of missing figures.
warns() { photon "${@:2}" > /dev/null 2> warnings.log && prints "$1" cat warnings.log; }

# send_requests COUNT URL
send_requests() { at pc curl -sf "$2?[1-$1]" > /dev/null; }

# counts_requests COUNT BALANCER. A step lasts 10 seconds, give or take the scheduler's delays.
counts_requests() { holds "map(.requests_per_s * 10) | add / $1 | . > 0.9 and . < 1.1" lb usage "$2"; }

# pid_of NODE SERVICE
# shellcheck disable=SC2154 # pids is common.sh's.
pid_of() { pgrep -x -P "${pids[$1]}" "$2"; }
