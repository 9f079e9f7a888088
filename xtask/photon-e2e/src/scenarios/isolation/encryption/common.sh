# shellcheck shell=bash
# Two nodes, and the network vault with the guests app (10.1.0.10 on n1) and db (10.1.0.11 on n2).
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
mkdir -p /run/wireguard
mount -t tmpfs none /run/wireguard

# reaches GUEST ADDRESS [SECONDS]: with one packet of 1,450 bytes that must not be fragmented, filled with the word SECRET.
# It and its reply pass wireguard-go four times, which a busy host can delay. Where loss is expected, wait less.
reaches() { at "$1" ping -nq -c1 "-W${3:-15}" -M 'do' -s 1422 -p 534543524554 "$2"; }
encryption() { photon -o json net encryption show | jq -er "$1"; }
warns() { photon status > status.log 2>&1 || true; grep -F "$1" status.log; }

# Records all IPv4 traffic of n2 other than TCP in lan.pcap.
start_capture() {
    rm -f capture.log
    nsenter --net=/run/netns/router tcpdump -Z root --immediate-mode -U -i to-n2 -w - 'ip and not tcp' > lan.pcap 2> capture.log &
    capture=$!
    eventually grep -q listening capture.log
}
# The marker, ENDOFCAP, shows that all earlier packets are in the file.
stop_capture() {
    at router ping -nq -c1 -p 454e444f46434150 192.168.1.11
    eventually grep -qa ENDOFCAP lan.pcap
    kill "$capture"
    wait "$capture"
}
# captured FILTER: the number of matching packets.
captured() { tcpdump -Z root -nqr - "$1" < lan.pcap 2> /dev/null | wc -l; }
assert_nothing_leaked() {
    stop_capture
    fails grep -qa SECRET lan.pcap
    test "$(captured 'udp port 4789')" = 0
    test "$(captured 'udp port 7789')" -gt 0
}

# Prints how many forged datagrams reach db when the pc sends VXLAN with n1's address.
forged_datagrams() { at db python3 "$(dirname "$0")/encryption/forge.py" "$vni"; }

up
join 2
photon net create vault --subnet 10.1.0.0/24
guest app n1 default vault 10.1.0.10
guest db n2 default vault 10.1.0.11
eventually reaches app 10.1.0.11 2

# Without encryption, the LAN sees the payload and the network's number.
check_plain_traffic() {
    start_capture
    reaches app 10.1.0.11
    stop_capture
    grep -qa SECRET lan.pcap
    # The nodes' probes have the number 0.
    vni=$(tcpdump -Z root -nr - -c1 'udp port 4789 and udp[12:4] != 0' < lan.pcap | sed -n 's/.*vni \([0-9]*\).*/\1/p')
    test "$(forged_datagrams)" = 1
}
