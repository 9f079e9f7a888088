#!/bin/bash
# The only voter moves while its worker runs. Later, one of two voters is lost, and the other has a new address.
# shellcheck source=/dev/null
. "$(dirname "$0")/hosts.sh"

first_node n2 192.168.1.102
add_node n3 192.168.1.103
photon dns zone create example.org
worker_follows() {
    eventually photon dns record create example.org "$1" TXT written
    eventually prints written at far dig +short +tries=1 +time=1 -p 5300 @192.168.1.103 "$1.example.org" TXT
}

power_off n2
power_on n2 172.20.5.52
up_at n2 --address 172.20.5.52
worker_follows first
eventually has_addresses n2=172.20.5.52 n3=192.168.1.103
eventually grep 'a node returned' n3/logs/chainfire-agent.log
was_never_forced

add_node n4 172.20.5.54 --voter
eventually prints '2 of 2 voters' eval 'photon status 2>&1'
power_off n2 n4
power_on n2 172.20.5.62
spawn_at n2 --address 172.20.5.62
eventually grep 'waiting for a majority of the voters; on n4' n2.log
interrupt n2
refused 'photon node recover --address IP' photon node recover --data n2 --yes
photon node recover --data n2 --address 172.20.5.62 --yes
up_at n2
worker_follows second
eventually has_addresses n2=172.20.5.62 n3=192.168.1.103
