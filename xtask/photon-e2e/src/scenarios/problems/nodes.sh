#!/bin/bash
# The problems between three voters, including the loss of quorum and of the voter that sends notifications.
# shellcheck source=/dev/null disable=SC2034 # `observer` is rounds.sh's.
. "$(dirname "$0")/rounds.sh"
. "$(dirname "$0")/../scripts/clocks.sh"

up
join 2 --voter
own_clock n3
join 3 --voter
real_clock
eventually prints 'tolerates 1 failure' eval 'photon status 2>&1'
eventually disks_are_settled 3
photon dns zone create signed.test
photon dns dnssec enable signed.test
photon net encryption off
photon net create shop --subnet 10.1.0.0/24
guest a n1 default shop 10.1.0.10
guest b n3 default shop 10.1.0.11
add_channels
observer=n2

round nodes
round outage
round votes
round clocks
