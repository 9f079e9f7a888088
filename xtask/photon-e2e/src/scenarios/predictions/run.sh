#!/bin/bash
# Compares `doctor` and `node check` with real power cuts. Before each of the PAUSES, SEED chooses an event and a
# condition. EVENT, CONDITION, NODES and SCHEME override its choices.
# shellcheck source=/dev/null disable=SC2154 # The variables are shared with the sourced files.
scripts=$(dirname "$0")
. "$scripts/nodes.sh"
. "$scripts/stock.sh"
. "$scripts/snapshots.sh"
. "$scripts/events.sh"
. "$scripts/conditions.sh"

export WITHIN=${WITHIN:-150}
seed=$((${SEED:?} & 0x7fffffff))
RANDOM=$seed

# choose WORD...: sets `choice`. A subshell would not follow the seed.
choose() {
    shift $((RANDOM % $#))
    choice=$1
}
# choose_step WORD...: the first pauses of fourteen consecutive seeds cover all events and conditions.
choose_step() {
    if ((pause == 1)); then set -- "${@:seed % $# + 1:1}"; fi
    choose "$@"
}
record() { printf '%(%T)T %s\n' -1 "$1" | tee -a notes; }
report_failure() {
    ((BASH_SUBSHELL == 0)) || return 0
    echo "seed $SEED failed in ${1// / < }, after:"
    cat notes
    save_logs
} >&2
trap 'report_failure "${FUNCNAME[*]:-main}"' ERR

oracle() {
    local node addresses=()
    for node in $(present "${nodes[@]}"); do addresses+=("$node=$(address_of "$node")"); done
    PHOTON_CONFIG=$PWD/$(operator_node).toml PRESENT_NODES=${addresses[*]} DRAINED_NODE=${drained_node-} \
        python3 -B "$scripts/oracle.py" "$@"
}
# has_problem KIND: reads the latest list. Polling `doctor` would run all checks each time.
has_problem() { at "$(operator_node)" curl -fsS 127.0.0.1:7306/metrics | grep "^photon_join_problems{.*kind=\"$1\".* 1$"; }
all_are_present() { [[ $(present "${nodes[@]}" | wc -l) == "${#nodes[@]}" ]]; }
is_redundant() {
    status_is '.degraded_bytes + .moving_bytes == 0' && of db '., .state == "RUNNING" and .reason == ""' && standby_node
}
await_health() {
    oracle healthy
    eventually is_redundant
    record 'the cloud is healthy'
}

create_cloud() {
    local count=${NODES:-$((4 + RANDOM % 3))}
    choose 2+1 2+1 4+2
    export LIGHTNINGSTOR__DISKS__REDUNDANCY=${SCHEME:-$choice}
    record "create $count nodes with the scheme $LIGHTNINGSTOR__DISKS__REDUNDANCY"
    add_node
    while ((${#nodes[@]} < count)); do join_node; done
    eventually disks_are_settled "$count"
    read_voters
    stock_objects
    stock_images
    stock_instances
    stock_sites
    inventory > inventory.txt
    eventually is_redundant
}

run_pause() {
    local condition victim='' is_healthy=yes options=()
    choose_step "${EVENTS[@]}"
    "event_${EVENT:-$choice}"
    await_health
    take_snapshot
    choose_step "${CONDITIONS[@]}"
    condition=${CONDITION:-$choice}
    "begin_$condition"
    choose_from present "${nodes[@]}"
    victim=${victim:-$choice}
    if [[ $is_healthy ]]; then options+=(--healthy); fi
    if all_are_present; then options+=(--all-answer); fi
    oracle predict "pause-$pause.json" "$victim" "${options[@]}"
    note_protected_snapshots
    record "pause $pause: $victim loses power"
    power_off "$victim"
    oracle compare "pause-$pause.json" | tee -a notes
    power_on "$victim"
    "end_$condition"
    await_health
}

create_cloud
for ((pause = 1; pause <= ${PAUSES:-2}; pause++)); do run_pause; done
restore_protected_snapshots
