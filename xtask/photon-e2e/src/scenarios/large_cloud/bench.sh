#!/bin/bash
# The idle benchmark. For each of SIZES, in ascending order, appends the cost of the nodes to the file `costs`.
# shellcheck source=/dev/null
. "$(dirname "$0")/grow.sh"

for count in $SIZES; do
    grow_to "$count"
    at_rest "$SETTLE_SECONDS" "$MEASURED_SECONDS" >> costs
done
