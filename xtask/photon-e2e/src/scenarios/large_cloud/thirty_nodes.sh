#!/bin/bash
# A cloud grows to thirty nodes. Each of them serves a change, and `photon status` stays short and names a failed node.
# shellcheck source=/dev/null
. "$(dirname "$0")/grow.sh"

count=${PHOTON_E2E_NODES:-30}
((count >= 4 && count <= 30)) || { echo "PHOTON_E2E_NODES is $count; accepted: 4 to 30" >&2 && exit 1; }
processes=$((8 * 3 + 6 * (count - 3)))

# answers NODE_NUMBER NAME
answers() { prints 192.0.2.1 dig "@192.168.1.$((9 + $1))" -p 5300 +short +time=1 "$2.example.org"; }
# change NAME NODES: adds a record, and waits until the first nodes answer with it.
change() {
    local number
    photon dns record create example.org "$1" A 192.0.2.1
    for number in $(seq "$2"); do WITHIN=30 eventually answers "$number" "$1"; done
}
# has_rows COUNT PATTERN FILE
has_rows() { [[ $(grep -cE "$2" "$3") == "$1" ]] || { echo "not $1 rows of $2 in: $(cat "$3")" >&2 && return 1; }; }
# Up to seven nodes, the table has a row per process. Beyond that, it has one per node.
status_is_ready() {
    photon status > status.txt || return
    if ((count > 7)); then
        has_rows "$count" '^n[0-9]+ +192\.168\.1\.[0-9]+ .* ready ' status.txt &&
            has_rows $((count - 3)) ' worker ' status.txt &&
            has_rows 0 https:// status.txt
    else
        has_rows "$processes" 'https://.* ready ' status.txt
    fi
}

grow_to "$count"
photon dns zone create example.org
change first "$count"
eventually status_is_ready
photon status --processes > status.txt
has_rows "$processes" 'https://.* ready ' status.txt
[[ $(field 'len(it)' status) == "$processes" ]]

at_rest 15 20 | jq -r '.nodes | def mean(f): map(f) | add / length * 10 | round / 10;
    "each of \(length) nodes at rest: \(mean(.cpu_percent)) % of a core, \(mean(.pss_mib)) MiB PSS, \(mean(.rss_mib)) MiB RSS"' > notes
# A cache whose watch is refused falls back to polling, and only logs that.
fails grep -r 'metadata is not available yet.*is not accepted' n1/logs "n$count/logs"

# Only the processes of a node that has stopped are shown as failed, and the others still serve changes.
stop "n$count" TERM
fails photon status > status.txt
has_rows 6 "^[a-z-]+/n$count +https://.* no answer " status.txt
has_rows 6 'https://.* no answer ' status.txt
((count <= 7)) || has_rows 1 "^n$count .* worker +no answer " status.txt
change second $((count - 1))
