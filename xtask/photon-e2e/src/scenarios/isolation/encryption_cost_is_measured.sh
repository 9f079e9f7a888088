#!/bin/bash
# Measures one TCP stream between guests on two nodes, with and without encryption.
# shellcheck source=/dev/null
. "$(dirname "$0")/encryption/common.sh"

# measure LABEL
measure() {
    local result
    result=$(at app python3 "$(dirname "$0")/encryption/throughput.py" 10.1.0.11 5001)
    echo "$1: $result" >> notes
}

nsenter --net=/run/netns/db socat -b 262144 -U TCP4-LISTEN:5001,fork,reuseaddr OPEN:/dev/zero &> /dev/null &
eventually prints :5001 at db ss -ltn
measure 'off, MTU 1450'

photon net encryption on
implementation=$(encryption '.nodes[0].implementation')
measure "$implementation, MTU 1450 (fragmented)"

photon net update vault --mtu 1390
for name in app db; do eventually prints 'mtu 1390' at "$name" ip link; done
measure "$implementation, MTU 1390"
