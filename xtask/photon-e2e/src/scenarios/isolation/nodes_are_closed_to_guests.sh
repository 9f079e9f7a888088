#!/bin/bash
# Through NAT, a guest reaches load balancers and the operator's exceptions, and nothing else of its node. `why` agrees.
# shellcheck source=/dev/null
. "$(dirname "$0")/nodes_common.sh"

is_open 198.51.100.7 80
fails connects pc 172.30.0.2 2049
is_closed 172.30.0.2 2049
refused 172.30.0.2 as shop lb create nas --listen 8002/tcp --member 172.30.0.2:2049
eval "$(jq -r .remedy why.json)"
is_open 172.30.0.2 2049

# The first listener cannot bind its port, so it opens nothing.
photon lb create ssh --listen 22/tcp --no-wait
as shop lb create site --listen 8001/tcp --member 198.51.100.7:80
is_open 192.168.1.10 8001
is_open 192.168.1.10 9000
photon net access allow nodes tcp:22 --for default
is_closed 192.168.1.10 22

photon net access open
is_open 192.168.1.10 22
photon doctor > doctor.log || true
prints 'photon net access close' cat doctor.log
photon net access close
is_closed 192.168.1.10 22
