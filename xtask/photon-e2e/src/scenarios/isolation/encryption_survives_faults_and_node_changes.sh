#!/bin/bash
# Encryption is refused while a node cannot do it. Once it is on, no fault, restart or restore leaks a packet.
# shellcheck source=/dev/null
. "$(dirname "$0")/encryption/common.sh"
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
echo 'correct horse' > passphrase

tunnel() { at "$1" ip -o link | grep -o 'prismwg[0-9a-f]*'; }
key_of() { encryption ".nodes[] | select(.name == \"$1\") | .public_key"; }
trusts() { prints "$2" at "$1" wg show "$(tunnel "$1")" peers; }
is_healthy() { encryption '.mode == "on" and all(.nodes[]; .problem == "")' && reaches app 10.1.0.11 2; }
# block MATCH: n2 drops these packets on arrival.
block() { at n2 nft "add table inet fault; add chain inet fault input { type filter hook input priority 0; }; add rule inet fault input $1 drop"; }
unblock() { at n2 nft delete table inet fault; }
# Ends all of n2's processes, and removes what a reboot would remove of the overlay.
crash() {
    local interface
    interface=$(tunnel n2)
    stop n2 KILL
    end_all n2
    at n2 ip link delete prismnet0
    at n2 ip link delete "$interface" || true # It ends with wireguard-go.
    at n2 sh -ec 'ip rule flush table 20558 protocol kernel; ip route flush table 20558; nft flush ruleset'
}

check_plain_traffic

echo 'An unreadable key, a port in use and a firewall each keep encryption off.'
mkdir n2/prismnet/wireguard.key
refused 'wireguard.key: Is a directory' photon net encryption on
rmdir n2/prismnet/wireguard.key
refused 'in use' photon net encryption on --port 4789
block 'udp dport 7789'
refused 'n1: no handshake with n2 on UDP port 7789' photon net encryption on --port 7789
reaches app 10.1.0.11
unblock
backup=$(field 'it["location"]' backup create backups --data n1)

photon net encryption on
start_capture
nsenter --net=/run/netns/db ping -nq -i 0.05 -w 900 -p 534543524554 10.1.0.10 > /dev/null &

echo 'Outside changes are repaired.'
at n2 ip link delete "$(tunnel n2)"
eventually is_healthy
at n2 ip rule flush table 20558 protocol kernel
eventually is_healthy
at n2 nft flush table inet prismnet_encryption
eventually prints drop at n2 nft list table inet prismnet_encryption

echo 'An ICMP error about a decrypted packet stays on the node.'
at n2 nft 'add table inet fault; add chain inet fault input { type filter hook input priority 0; }; add rule inet fault input udp dport 4789 reject'
fails reaches app 10.1.0.11 2
unblock

echo 'Traffic continues without PrismNET, and its successor keeps the key.'
key=$(key_of n2)
stop n2 TERM
reaches app 10.1.0.11
up_at n2
eventually is_healthy
prints "$key" key_of n2

echo 'A lost key is replaced.'
rm n2/prismnet/wireguard.key
eventually fails trusts n1 "$key"
eventually is_healthy

echo 'A node boots while the store is unreachable.'
crash
fails reaches app 10.1.0.11 2
block 'ip saddr 192.168.1.10 ip protocol tcp'
spawn_at n2
eventually reaches app 10.1.0.11 2
unblock
is_up n2

echo 'A backup from before encryption does not switch it off.'
photon restore "$backup" --data n1 --yes
eventually is_healthy

echo 'A node joins, and loses access when it is removed.'
join 3
guest cache n3 default vault 10.1.0.12
eventually reaches cache 10.1.0.11 2
key=$(key_of n3)
trusts n2 "$key"
photon node remove n3 --yes
eventually fails trusts n2 "$key"
fails reaches cache 10.1.0.11 2
eventually is_healthy

assert_nothing_leaked
test "$(forged_datagrams)" = 0
