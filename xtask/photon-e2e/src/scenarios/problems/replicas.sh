#!/bin/bash
# The problems of an instance's replica.
# shellcheck source=/dev/null
. "$(dirname "$0")/rounds.sh"

has_replica() { photon -o json vm volume list | jq -e '.[0].copies == ["n1"]'; }
# The replica misses the snapshot, and gets it only while the instance runs.
snapshot_without_replica() {
    block n1 input 'ip saddr 192.168.1.11 tcp dport 7205' 'reject with tcp reset'
    photon vm snapshot create writer missed
    unblock n1
}

up
join 2
add_channels
import_writer
photon vm launch writer writer --memory 64M --no-network --recovers --machine n2
eventually has_replica
photon vm stop writer --now
round replicas
photon -o json vm snapshot list | jq -e '.[0].protection == "PROTECTED"'
