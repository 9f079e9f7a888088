#!/bin/bash
# Clients keep their source port while a forwarded port moves and ends. NAT also clamps TCP's segment size.
# shellcheck source=/dev/null
. "$(dirname "$0")/lan_common.sh"

# answer_udp NAMESPACE PORT: answers with its name and the client's port.
answer_udp() {
    nsenter "--net=/run/netns/$1" python3 -c "
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(('', $2))
while True:
    _, peer = server.recvfrom(99)
    server.sendto(b'$1 sees port %d' % peer[1], peer)" &
    eventually prints ":$2 " at "$1" ss -Hlun
}
# ask_udp NAMESPACE SOURCE_PORT ADDRESS:PORT
ask_udp() { at "$1" socat -t1 - "UDP:$3,sourceport=$2" <<< hello; }
# ask_tcp NODE_PORT: always from the same port, which a reset frees at once.
ask_tcp() { at far socat -T2 -u "TCP:192.168.1.10:$1,sourceport=40000,reuseaddr,linger=0,connect-timeout=2" -; }
# segment_size NAMESPACE ADDRESS PORT
segment_size() {
    at "$1" python3 -c "
import socket
print(socket.create_connection(('$2', $3), 5).getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG))"
}

up
photon net create public --subnet 10.9.0.0/24 --nat true
photon net group allow default all
guest old n1 default public 10.9.0.10
guest new n1 default public 10.9.0.11
answer_udp far 7000
photon net forward add old 8022:80 8023:80 5100:5000/udp
prints 'port 5100' ask_udp old 5000 198.51.100.7:7000
prints 'forwards tcp:8022 to tcp:80' photon net why 198.51.100.7 old 8022

answer_udp old 5000
answer_udp new 5000
prints 'old sees' ask_udp far 40000 192.168.1.10:5100
for port in 8022 8023 8022; do prints 'old sees' ask_tcp $port; done
photon net forward remove old 8022 5100/udp
fails prints sees ask_udp far 40000 192.168.1.10:5100
photon net forward add new 8022:80 5100:5000/udp
prints 'new sees' ask_udp far 40000 192.168.1.10:5100
prints 'new sees' ask_tcp 8022

# The guest announces more than its network carries, as a container in it would.
at new ip route replace default via 10.9.0.1 advmss 1460
size=$(segment_size far 192.168.1.10 8022)
((size > 1300 && size <= 1410))
