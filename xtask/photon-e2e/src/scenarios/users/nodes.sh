#!/bin/bash
# An operator user at a laptop adds, drains and removes voters, including the one that the laptop logged in at.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

join_token() { by olga token create --join "$@" | grep -o 'pcj_.*'; }

up
create_user olga
photon role grant operator --user olga
log_in olga olga < olga.password
join 2 --voter
join 3 --voter
eventually prints 'tolerates 1 failure' eval 'photon status 2>&1'
eventually disks_are_settled 3

prints 'n3 holds the data' by olga node promote n3
prints 'n3 can be switched off' by olga node maintenance n3
prints maintenance by olga node list
refused 'end the maintenance of n3' by olga node remove n1 --yes
prints 'n3 is back in service' by olga node drain n3 --cancel

# Results go to stdout, and remarks to stderr.
prints 'removed n1' by olga node remove n1 --yes 2> remarks.log
prints 'fewer than three nodes' cat remarks.log
on n2 -o json node list | jq -e 'map(.name) == ["n2", "n3"]'
