# shellcheck shell=bash
# Runs the rounds of table.txt on the mock LAN, with a webhook and a mail server at the pc.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/table.sh"

scripts=$(dirname "$0")
# The node at which `photon doctor` runs.
observer=n1
declare -A caused_at

add_channels() {
    photon pki init --dir mail --cluster mail
    photon pki issue --dir mail --service smtp --node 1 --address 192.168.1.20
    touch webhook.jsonl mail.jsonl
    at pc /usr/bin/python3 "$scripts/receivers.py" 192.168.1.20 mail/smtp-1.{crt,key} &> receivers.log &
    eventually prints 8025 at pc ss -Hltn
    photon notify add hook --webhook http://192.168.1.20:8025/
    photon notify add mail --smtp smtp://192.168.1.20:2525 --from cloud@example.org --to ops@example.org --ca mail/ca.crt
}

# Saves the list in doctor.json, and checks that the exit status matches it.
run_doctor() {
    local has_failed=false
    on "$observer" -o json doctor > doctor.json || has_failed=true
    cat doctor.json
    jq -se ".[0] | any(.level == \"error\") == $has_failed" doctor.json
}
# doctor_says FILTER
doctor_says() { run_doctor && jq -e "$1" doctor.json; }

# The following functions use the fields of the current row.
query() { jq -e --arg kind "$kind" --arg subject "$subject" --arg severity "$severity" "$@"; }
# shellcheck disable=SC2016 # For jq.
is_listed() { query 'any(.check == $kind and .subject == $subject and .level == $severity and .fix != "")' doctor.json; }
appears() { is_listed || { run_doctor && is_listed; }; }
disappears() { run_doctor && ! is_listed; }
# notified_at EVENT: prints when both receivers had the problem's latest event, if that is EVENT.
# shellcheck disable=SC2016 # For jq.
notified_at() {
    query -s --arg event "$1" --slurpfile mails mail.jsonl '
        (map(select(.kind == $kind and .subject == $subject and .severity == $severity)) | last) as $hook
        | first($mails[] | select(.id == $hook.id and .kind == $kind and .event == $event and $hook.event == $event))
        | select($event == "ended" or (.text | contains($hook.fix)))
        | [.received, $hook.received] | max' webhook.jsonl
}

cause() {
    eval "$cause"
    caused_at[$kind]=$EPOCHSECONDS
}
# The problems of other projects than `default` are only listed. `broken-reference` speaks for `DNS names`.
is_notified() { [[ $kind != project && $kind != "DNS names" ]]; }
expect_beginning() {
    if is_notified; then
        eventually notified_at began
        local delay=$(($(notified_at began) - ${caused_at[$kind]}))
        # A problem of the setup may have been notified before its round.
        ((delay < 0)) || echo "$kind: $delay s" >> delays
    fi
    eventually appears
}
remedy() { eval "$remedy"; }
expect_end() {
    if is_notified; then eventually notified_at ended; fi
    eventually disappears
}

is_in_status() { prints "$severity: $subject: " eval "on $observer status 2>&1 || true"; }
is_not_in_status() { ! is_in_status; }
# Omits repeated deliveries, the problems of any test cloud, and those of a slow join of the third voter.
beginnings() {
    jq -r 'select(.event == "began" and (.kind | IN("accelerator", "backup", "encryption") | not))
        | select(.message | test("^2 of 2 voters|^n3 should be a voter") | not) | "\(.id) \(.kind) \(.subject)"' \
        webhook.jsonl | awk '!seen[$1]++' | cut -d' ' -f2-
}

# Causes the current row by itself. Without a request for rehearsals, it is listed and ends within a minute, and
# sends one message.
run_alone() {
    local before
    before=$(beginnings | wc -l)
    cause
    WITHIN=60 eventually is_in_status
    expect_beginning
    remedy
    WITHIN=60 eventually is_not_in_status
    expect_end
    diff <(echo "$kind $subject") <(beginnings | tail -n "+$((before + 1))") >&2
}

# round NAME: with ALONE=true, its rows take turns.
round() {
    local rows step row kind subject severity cause remedy steps=(cause expect_beginning remedy expect_end)
    mapfile -t rows < <(table | grep "^$1|")
    [[ -z ${ALONE:-} ]] || steps=(run_alone)
    echo '[]' > doctor.json
    : > delays
    for step in "${steps[@]}"; do
        for row in "${rows[@]}"; do
            IFS='|' read -r _ kind subject severity cause remedy <<< "$row"
            echo "$SECONDS s: $step $kind" >&2
            $step
        done
    done
    echo "notified after: $(paste -sd, delays | sed 's/,/, /g')" >> notes
}

# These take the name of a process of n1.
pid_of() { pgrep --parent "${pids[n1]}" --full "config/$1.toml"; }
signal() { kill "-$2" "$(pid_of "$1")"; }
restart() {
    local old
    old=$(pid_of "$1")
    kill -KILL "$old"
    eventually fails kill -0 "$old"
    eventually pid_of "$1"
}
# configure PROCESS SECTION SETTINGS
configure() {
    grep -qxF "[$2]" "n1/config/$1.toml" || echo "[$2]" >> "n1/config/$1.toml"
    sed -i "/^\[$2\]/a $3" "n1/config/$1.toml"
    restart "$1"
}
# unconfigure PROCESS KEY
unconfigure() {
    sed -i "/^$2 =/d" "n1/config/$1.toml"
    restart "$1"
}

# block NODE HOOK MATCH [VERDICT]
block() {
    at "$1" nft add table inet fault
    at "$1" nft "add chain inet fault drops { type filter hook $2 priority 0; }"
    at "$1" nft "add rule inet fault drops $3 ${4:-drop}"
}
unblock() { at "$1" nft delete table inet fault; }

# Waits until three voters have no problem but those of a test cloud, which are silenced.
settle() {
    local kind
    eventually disks_are_settled 3
    eventually doctor_says 'all(.check | IN("accelerator", "backup", "encryption"))'
    for kind in $(jq -r 'map(.check) | unique[]' doctor.json); do
        jq -r --arg kind "$kind" '.[] | select(.check == $kind).subject' doctor.json |
            while read -r subject; do photon silence create "$kind" "$subject"; done
    done
    eventually doctor_says 'length == 0'
}

# in_mounts NODE COMMAND...: in the mount namespace of another node than n1.
in_mounts() { nsenter --target "${pids[$1]}" --mount --wd="$PWD" "${@:2}"; }
