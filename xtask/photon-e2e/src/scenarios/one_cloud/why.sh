#!/bin/bash
# `photon net why` against real connections, with a host, a load balancer and the outside at either end.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

PRISMNET__NODE__PHYSICAL__LAN=eth0 up
serve far 80
serve n1 8000

# agree yes|no FROM TO PORT COMMAND...
agree() {
    local said=no
    photon -o json net why "$2" "$3" "$4" > why.json
    if jq -e '.steps | all(.passes)' why.json > /dev/null; then said=yes; fi
    [[ $said == "$1" ]] || { echo "why ${*:2:3}: $(cat why.json)" >&2 && return 1; }
    if [[ $1 == yes ]]; then eventually "${@:5}"; else fails "${@:5}"; fi
}
tunnel() { photon net connect web 80 < /dev/null; }
from_hosts() {
    agree "$1" host web 80 tunnel
    agree "$1" lb:outer web 80 ask pc 192.168.1.10:8001
}
leaving() {
    agree "$1" web 198.51.100.7 80 ask web 198.51.100.7:80
    agree no web host 8000 ask web 192.168.1.10:8000
    photon net access allow nodes tcp:8000
    agree "$1" web host 8000 ask web 192.168.1.10:8000
    photon net access disallow nodes tcp:8000
    agree "$1" web lb:outer 8001 ask web 192.168.1.10:8001
}
entering() {
    agree "$1" 198.51.100.7 192.168.1.201 80 ask far 192.168.1.201:80
    agree "$1" 192.168.1.10 192.168.1.201 80 ask n1 192.168.1.201:80
}

photon net create shop --subnet 10.1.0.0/24
photon net create other --subnet 10.2.0.0/24
guest web n1 default shop 10.1.0.10
guest stranger n1 default other 10.2.0.10
photon lb create outer --listen 8001/tcp --member port:web:80
photon lb create inner --subnet shop --address 10.1.0.100 --listen 80/tcp --member port:web:80

from_hosts no
eval "$(jq -r .remedy why.json)"
from_hosts yes
agree yes web lb:inner 80 ask web 10.1.0.100:80
agree no stranger lb:inner 80 ask stranger 10.1.0.100:80

leaving no
photon net update shop --nat true
leaving yes
at pc ip route add 10.1.0.0/24 via 192.168.1.10
agree no 192.168.1.20 web 80 ask pc 10.1.0.10:80
photon net update shop --nat false
leaving no

photon net create lan --external --physical lan --subnet 192.168.1.0/24 --range 192.168.1.200-192.168.1.210
photon net router create r1 --subnet shop --subnet other --external lan --external-address 192.168.1.200
leaving yes
agree yes stranger lb:inner 80 ask stranger 10.1.0.100:80
photon net floating-ip create --port web --address 192.168.1.201
entering no
photon net group allow default tcp:80
entering yes
leaving yes
agree no 198.51.100.7 lb:inner 80 ask far 192.168.1.202:80
photon net floating-ip create --port "$(photon -o json lb show inner | jq -r .load_balancer.id)" --address 192.168.1.202
agree yes 198.51.100.7 lb:inner 80 ask far 192.168.1.202:80
