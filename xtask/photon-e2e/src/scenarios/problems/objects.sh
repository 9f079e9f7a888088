#!/bin/bash
# The problems of object storage that lacks space or redundancy.
# shellcheck source=/dev/null
. "$(dirname "$0")/rounds.sh"
. "$(dirname "$0")/../placement/disks.sh"

# The second node has no space for its copies.
join_with_full_disk() {
    small_disk n2 128
    leave_free 0 n2
    join 2
}

# Stopping the whole node would send only the notification about the node.
signal_storage() { kill "-$2" "$(process "$1" config/lightningstor.toml)"; }

small_disk n1 128
up
add_channels
upload_objects
round copies

for n in 3 4; do
    small_disk n$n 128
    join $n
done
eventually disks_are_settled 4
eventually is_protected
round headroom
round degraded
