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

use_folders() {
    LIGHTNINGSTOR__DISKS__FOLDERS=$(jq -cn '$ARGS.positional' --args "${@/#/$PWD/}")
    export LIGHTNINGSTOR__DISKS__FOLDERS
}
# set_folders FOLDER...: restarts n1 with them.
set_folders() {
    stop n1 TERM
    use_folders "$@"
    up
}
# return_with_full_disk NODE: the node misses uploads, and has no space to catch up.
return_with_full_disk() {
    stop "$1" TERM
    head -c 4M /dev/urandom > missed
    photon storage object put missed "files/missed-by-$1"
    leave_free -8 "$1"
    use_folders "$1.disk"
    up_at "$1"
}
lose_node() {
    stop "$1" TERM
    photon node remove "$1" --yes
}
remove_away_disk() {
    photon storage disk remove "$(photon -o json storage disk list | jq -er '.[] | select(.state == "away").id')" --yes
}

export LIGHTNINGSTOR__DISKS__AWAY_AFTER_S=30
small_disk n1 128
up
add_channels
upload_objects
round small
eventually status_is '.failures_tolerated == 1 and .degraded_bytes + .moving_bytes == 0'
round copies
small_disk n3 128
join 3
eventually is_protected
round degraded

small_disk n4 128
join 4
eventually disks_are_settled 4
eventually is_protected
round headroom
round away
