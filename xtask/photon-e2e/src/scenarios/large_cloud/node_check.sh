#!/bin/bash
# The node check benchmark, on three voters. Appends its results to the file `figures`.
# shellcheck source=/dev/null
. "$(dirname "$0")/grow.sh"
. "$(dirname "$0")/figures.sh"

: "${INSTANCES:=1000}" "${OBJECTS:=1000000}" "${SETTLE_SECONDS:=30}" "${MEASURED_SECONDS:=60}"
# Twice as many as the check would list. The others are stored in the database, which fills four times as fast.
: "${OBJECTS_ON_DISKS:=100000}"
OBJECT_BYTES=8200
INLINE_BYTES=100
# Three copies would take half as much space again.
export LIGHTNINGSTOR__DISKS__REDUNDANCY=2+1
BATCH=10000
ROUNDS=5

# cpu_at_rest LABEL
cpu_at_rest() {
    at_rest "$SETTLE_SECONDS" "$MEASURED_SECONDS" > costs
    figure "mean CPU of a node at rest, $1" "$(jq '[.nodes[].cpu_percent] | add / length' costs)" '% of a core'
}

# offer_capacity NODE: enough for all instances, which one host could not run.
offer_capacity() {
    sed -i "/^\[node\]/a cpus = $INSTANCES\nmemory_mib = $((INSTANCES * 128))\ndisk_gib = $((INSTANCES * 2))" "$1/config/plasmavmc.toml"
    stop "$1" TERM
    if [[ $1 == n1 ]]; then up; else up_at "$1"; fi
    photon status --wait-s 300 > /dev/null
}

# The instances stay off. Each has a port, a volume and a standby node, and is scheduled like a running one.
fill_instances() {
    import_writer
    photon net create bench --subnet 10.64.0.0/16
    seq "$INSTANCES" | jq -c '{project: "default", name: "i\(.)", image: "writer", memory_mib: 64, machine: "n\(. % 3 + 1)",
        recovers: true, stays_off: true, interfaces: [{network: "bench"}]}' |
        call_api 7205 photon.plasmavmc.v1.Instances/CreateInstance
}

fill_objects() {
    local key first last
    key=$(photon -o json storage key create | jq -r '.access_key + ":" + .secret_key')
    photon storage bucket create bench
    head -c $OBJECT_BYTES /dev/urandom > object
    local put=(curl -f --no-progress-meter --aws-sigv4 aws:amz:us-east-1:s3 --user "$key"
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X PUT --data-binary @object)
    eventually "${put[@]}" http://127.0.0.1:9000/bench/1
    for first in $(seq 1 $BATCH "$OBJECTS"); do
        if ((first > OBJECTS_ON_DISKS)); then truncate -s $INLINE_BYTES object; fi
        last=$((first + BATCH > OBJECTS ? OBJECTS : first + BATCH - 1))
        "${put[@]}" --fail-early --parallel --parallel-immediate --parallel-max 64 "http://127.0.0.1:9000/bench/[$first-$last]"
        echo "$last objects after $SECONDS s" >&2
    done
}

# duration LABEL COMMAND...: the pauses outlast the services' short-lived caches.
duration() {
    local started durations_us=()
    for _ in $(seq $ROUNDS); do
        sleep 3
        started=${EPOCHREALTIME//[!0-9]/}
        "${@:2}" > answer
        durations_us+=($((${EPOCHREALTIME//[!0-9]/} - started)))
        cat answer >> "$1.answers"
    done
    median_figure "$1" ms 1000 <<< "${durations_us[*]}"
}

# all_answers LABEL FILTER: a quick "unknown" is no result.
all_answers() {
    jq -se "length == $ROUNDS and all(all(.kinds[]; .outcome != \"unknown\") and ($2))" "$1.answers"
}

grow_to 3
for node in n3 n2 n1; do offer_capacity $node; done
WITHIN=300 eventually disks_are_settled 3
cpu_at_rest empty
echo "filling the cloud after $SECONDS s" >&2
fill_instances
echo "$INSTANCES instances after $SECONDS s" >&2
fill_objects
cpu_at_rest "with $INSTANCES instances and $OBJECTS objects"

duration 'check of one node' photon -o json node check n1
all_answers 'check of one node' "any(.kinds[]; .kind == \"instances\" and .count == $((INSTANCES / 3)))"
duration 'check of two nodes' fails photon -o json node check n1 n2
all_answers 'check of two nodes' '.is_safe | not'
duration 'photon status' photon status
