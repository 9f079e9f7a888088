#!/bin/bash
# The problems of object storage that lacks space or redundancy.
# shellcheck source=/dev/null
. "$(dirname "$0")/rounds.sh"
. "$(dirname "$0")/../placement/disks.sh"

# join_with_full_disk NUMBER: the node has no space for its copies.
join_with_full_disk() {
    small_disk "n$1" 128
    leave_free 0 "n$1"
    join "$1"
}

small_disk n1 128
up
add_channels
upload_objects
round copies
eventually status_is '.failures_tolerated == 1 and .degraded_bytes + .moving_bytes == 0'
round degraded

small_disk n4 128
join 4
eventually disks_are_settled 4
eventually is_protected
round headroom
