#!/bin/bash
# Connections and names recover from a stray RST, a reload of nftables and a new DHCP lease.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

start n1 "$PHOTON" up --data n1
node=$(photon -o json net node list | jq -r '.[0].name')
photon net create shop --subnet 10.1.0.0/24 --nat true
photon net group create server --allow tcp:7000
photon net group create client
guest a "$node" default shop 10.1.0.10 --group server
guest b "$node" default shop 10.1.0.20 --group client

# The server's silence outlasts the flow of a connection that was really reset.
at a socat TCP-LISTEN:7000,fork 'SYSTEM:head -1; sleep 14; echo late' &
eventually prints 7000 at a ss -ltn
at b python3 - << 'END' &
import socket
import struct

client = socket.create_connection(("10.1.0.10", 7000), 30)
reset = struct.pack("!HH8xH6x", client.getsockname()[1], 7000, 0x5004)
socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP).sendto(reset, ("10.1.0.10", 0))
client.sendall(b"early\n")
assert client.makefile().read() == "early\nlate\n"
END
idle_client=$!

# A flow begins while connections are tracked, but not translated.
# shellcheck disable=SC2016 # For socat's shell.
at far socat -u UDP4-RECVFROM:5000,fork 'SYSTEM:echo $SOCAT_PEERADDR >> senders' &
nft 'flush ruleset; add table ip own; add chain ip own input { type filter hook input priority 0; }; add rule ip own input ct state new accept'
is_translated() {
    echo | at b socat -u - UDP4:198.51.100.7:5000,sourceport=5000
    grep 192.168.1.10 senders
}
WITHIN=20 eventually is_translated
wait "$idle_client"

photon dns zone create example.org
photon lb create web --listen 8080/tcp --member 192.168.1.20:80 --dns-name shop.example.org
lookup() { dig +short -p 5300 @127.0.0.1 shop.example.org; }
eventually prints 192.168.1.10 lookup
ip address flush dev eth0
ip address add 192.168.1.33/24 dev eth0
eventually fails prints 192.168.1.10 lookup
ip route add default via 192.168.1.1
eventually prints 192.168.1.33 lookup
