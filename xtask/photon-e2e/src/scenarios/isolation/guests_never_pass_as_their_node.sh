#!/bin/bash
# A guest gets no low source port of its node, no storage server, no name of another project, and no closed
# network while the uplink is down. The pc stands in for an NFS server.
# shellcheck source=/dev/null
. "$(dirname "$0")/nodes_common.sh"

# seen_port PORT: the source port that the pc sees when the guest sends from PORT.
seen_port() { at web socat -T2 -u "TCP:192.168.1.20:2049,sourceport=$1,connect-timeout=2" - | grep -m1 .; }
next_port=700
port_is_kept() { ((++next_port)) && [[ $(seen_port $next_port) == "$next_port" ]]; }
port_is_high() { ((++next_port)) && [[ $(seen_port $next_port) -ge 1024 ]]; }
doctor() { photon -o json doctor 2>&1 || true; }
# resolves GUEST NAME ADDRESS
resolves() { [[ $(at "$1" dig +short +time=1 +tries=1 @169.254.169.254 "$2") == "$3" ]]; }

# Low source ports need an exception.
# shellcheck disable=SC2016 # For socat's shell.
nsenter --net=/run/netns/pc socat TCP4-LISTEN:2049,fork,reuseaddr 'SYSTEM:echo $SOCAT_PEERPORT,nofork' &> /dev/null &
serve pc 53
eventually port_is_high
photon net access allow 192.168.1.20 tcp:2049 --for default
port_is_high
photon net access disallow 192.168.1.20 tcp:2049 --for default
photon net access allow 192.168.1.20 tcp:2049
port_is_kept
photon net access disallow 192.168.1.20 tcp:2049
port_is_high

# The server of a mount is closed, except for the services of a router.
# The mount table has the source of an NFS export.
mkdir pool
mount -t tmpfs 192.168.1.20:/export pool
eventually is_closed 192.168.1.20 2049
is_open 192.168.1.20 53
is_open 198.51.100.7 80
refused '192.168.1.20 is closed to projects' as shop lb create nas --listen 8002/tcp --member 192.168.1.20:2049

# This is the policy of an upgraded cloud.
photon net access open --storage-only
port_is_kept
is_closed 192.168.1.10 22
eventually prints 'storage servers' doctor
photon net access close
is_closed 192.168.1.20 2049

# In a shared network, a project resolves its own ports and the owner's.
photon project create bank
photon net create common --subnet 10.7.0.0/24 --shared
guest db n1 bank common 10.7.0.10
eventually resolves db db.internal 10.7.0.10
s3=$(at db dig +short @169.254.169.254 s3.internal | grep .)
as shop net port create common --name rival --dns-name db --address 10.7.0.20
as shop net port create common --name private --address 10.7.0.21
photon net port create common --name s3 --address 10.7.0.22
photon net port create common --name mail --address 10.7.0.23
eventually resolves db mail.internal 10.7.0.23
resolves db db.internal 10.7.0.10
resolves db private.internal ''
resolves db s3.internal "$s3"

# A backup default route opens nothing, also after a restart, until the operator makes its interface the uplink.
ip route add default via 172.30.0.2 metric 200
ip route delete default via 192.168.1.1
eventually prints 'photon net access uplink n1 eth1' doctor
is_closed 172.30.0.2 2049
kill_and_wait "$(process n1 'prismnet serve')"
eventually photon net access block 203.0.113.0/24
eventually prints 'photon net access uplink n1 eth1' doctor
is_closed 172.30.0.2 2049
refused 'name of a node' photon net access uplink n9 eth1
photon net access uplink n1 eth1
eventually is_open 172.30.0.2 2049
