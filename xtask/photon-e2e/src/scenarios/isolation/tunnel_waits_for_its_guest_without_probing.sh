#!/bin/bash
# OpenSSH penalizes a connection without a login, so the tunnel of `photon vm ssh` itself waits for the guest.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
photon net create public --subnet 10.9.0.0/24
photon net group allow default tcp:22 --from hosts
guest web n1 default public 10.9.0.10
refused 'does not answer' photon net connect web 22 --wait 1s < /dev/null

photon net connect web 22 --wait 2m <<< hello > reply 2> tunnel.log &
tunnel=$!
eventually grep -q 'waiting for' tunnel.log
# The server accepts only one connection.
at web socat -t 30 TCP4-LISTEN:22,reuseaddr EXEC:cat &
wait "$tunnel"
prints hello cat reply
