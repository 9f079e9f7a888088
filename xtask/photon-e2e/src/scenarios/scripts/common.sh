# shellcheck shell=bash
# Helpers of the scenarios that are scripts. PHOTON is the program; each node has its folder, context and log under its name.
set -Eeuo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR
declare -A pids
trap 'kill -KILL "${pids[@]}" 2> /dev/null || true' EXIT

photon() { "$PHOTON" --timeout-s 60 "$@"; }

# Repeats a command until it succeeds.
eventually() {
    local deadline=$((SECONDS + ${WITHIN:-90}))
    until "$@" > last.log 2>&1; do
        if ((SECONDS > deadline)); then
            echo "in vain: $*: $(cat last.log)" >&2
            return 1
        fi
        sleep 0.3
    done
}

# prints TEXT COMMAND...
prints() {
    local printed
    printed=$("${@:2}")
    [[ $printed == *"$1"* ]] || { echo "no $1 in: $printed" >&2 && return 1; }
}

# omits TEXT COMMAND...: unlike `fails prints`, this requires that the command succeeds.
omits() {
    local printed
    printed=$("${@:2}") || return
    [[ $printed != *"$1"* ]] || { echo "$1 is in: $printed" >&2 && return 1; }
}

# refused TEXT COMMAND...
refused() {
    if "${@:2}" > refusal.log 2>&1; then echo "not refused: ${*:2}" >&2 && return 1; fi
    prints "$1" cat refusal.log
}

# field EXPRESSION ARGUMENTS...: a Python expression over the JSON that photon prints, which is `it`.
field() { photon --output json "${@:2}" | python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }

# has OBJECT FILE
has() { rm -f fetched && photon storage object get "$1" fetched && cmp fetched "$2"; }

# all_records_are_declared DATA_DIR: a restore has a policy for every key of the running cloud.
all_records_are_declared() {
    local options=(--data "$1" --passphrase-file declared.passphrase)
    echo 'correct horse battery' > declared.passphrase
    mkdir declared
    photon backup create "$PWD/declared" "${options[@]}"
    photon restore declared/*.tar.age --dry-run --allow-incomplete "${options[@]}" 2>&1 | tee declared.log >&2
    if grep -q 'no restore policy' declared.log; then return 1; fi
}

# start NAME COMMAND...
start() { spawn "$@" && is_up "$1"; }
spawn() {
    export PHOTON_CONFIG=$PWD/$1.toml
    : > "$1.log"
    env --default-signal "${@:2}" >> "$1.log" 2>&1 &
    pids[$1]=$!
}
is_up() {
    eventually grep -qE '^error|PhotonCloud is up' "$1.log"
    prints 'PhotonCloud is up' cat "$1.log"
}

# stop NAME SIGNAL: also waits for the children of the process, which the kernel kills only after it has exited.
stop() {
    local children
    mapfile -t children < <(children_of "${pids[$1]}")
    kill "-$2" "${pids[$1]}"
    wait "${pids[$1]}" || [[ $2 == KILL ]]
    unset "pids[$1]"
    wait_for_exit "${children[@]}"
}

# kill_and_wait PID...: their sockets and locks are released when this returns.
kill_and_wait() { kill -KILL "$@" && wait_for_exit "$@"; }

children_of() { grep -ohs '[0-9]\+' "/proc/$1"/task/*/children || true; }

# wait_for_exit PID...
wait_for_exit() {
    local pid deadline=$((SECONDS + 90))
    for pid; do
        # A process can be a zombie while its other threads still hold its files.
        while grep -qsE '^State:\s+[^ZX[:space:]]' "/proc/$pid"/task/*/status; do
            ((SECONDS <= deadline)) || { echo "process $pid did not exit" >&2 && return 1; }
            sleep 0.02
        done
    done
}

# Reads lines that begin with the time of a success.
longest_wait() { awk 'NR > 1 && $1 - last > most { most = $1 - last } { last = $1 } END { printf "the longest wait was %.1f s", most }'; }
