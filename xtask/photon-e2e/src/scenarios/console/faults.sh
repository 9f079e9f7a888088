#!/bin/bash
# Faults on one node, and then on two.
# shellcheck source=/dev/null
. "$(dirname "$0")/browser.sh"

browse faults
join 2
eventually prints n2 photon vm machine list
eventually disks_are_settled 2
browse cluster
