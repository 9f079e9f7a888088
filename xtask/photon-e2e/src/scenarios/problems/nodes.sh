#!/bin/bash
# The problems between three voters, including the loss of quorum and of the voter that sends notifications.
# shellcheck source=/dev/null disable=SC2034 # `observer` is rounds.sh's.
. "$(dirname "$0")/rounds.sh"
. "$(dirname "$0")/../scripts/clocks.sh"

# A learner cannot request its vote while its own client port is blocked.
join_as_learner() {
    namespace n3
    cable n3 12
    n1/bin/chainfire member add --learner https://192.168.1.12:7401
    block n3 input 'iif lo tcp dport 2379' 'reject with tcp reset'
    own_clock n3
    up_at n3 --name n3 --join "$(join_token --voter)"
    real_clock
}

up
join 2 --voter
add_channels
round votes

eventually prints 'tolerates 1 failure' eval 'photon status 2>&1'
eventually disks_are_settled 3
photon dns zone create signed.test
photon dns dnssec enable signed.test
photon net encryption off
photon net create shop --subnet 10.1.0.0/24
guest a n1 default shop 10.1.0.10
guest b n3 default shop 10.1.0.11
observer=n2

round nodes
round outage
round clocks
