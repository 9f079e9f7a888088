#!/bin/bash
# Measures a file of 500 resources, 50 of each of ten kinds. Each figure is a line of JSON in `figures`.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"
. "$(dirname "$0")/../large_cloud/figures.sh"

# measure LABEL ROUNDS COMMAND...: records the median.
measure() {
    local round start durations_us=()
    for ((round = 0; round < $2; round++)); do
        start=${EPOCHREALTIME/./}
        "${@:3}"
        durations_us+=($((${EPOCHREALTIME/./} - start)))
    done
    median_figure "$1" ms 1000 <<< "${durations_us[*]}"
}

shop dns zone create shop.example
printf 'name = "app"\n[var]\nnote = "a"\n' > large.toml
for number in {1..50}; do
    cat << END
[network.n$number]
[subnet.n$number]
network = "n$number"
cidr = "10.1.$number.0/24"
[volume.v$number]
size = "1M"
description = "\${var.note}"
[placement-group.g$number]
[address-group.a$number]
address = "10.1.$number.0/24"
[bucket.bucket-$number]
[zone."shop.example".record."h$number A"]
data = "198.51.100.$number"
[load-balancer.l$number]
listen = "$((20000 + number))/tcp"
END
done >> large.toml

measure 'diff of 500 new resources' 5 exits 2 shop diff large.toml
measure 'apply of 500 resources' 1 shop apply large.toml --yes
measure 'diff of 500 unchanged resources' 5 exits 0 shop diff large.toml
measure 'diff with 50 changes' 5 exits 2 shop diff large.toml --var note=b
measure export 5 exits 0 shop export
stop n1 TERM
