# shellcheck shell=bash
# The node n1 with a storage network behind a second interface, and the project shop with the guest web.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

connects() { at "$1" socat -u /dev/null "TCP:$2:$3,connect-timeout=0.3"; }
# explains true|false ADDRESS PORT: the verdict of `why` for the project's editor.
explains() {
    as shop -o json net why web "${2//[][]/}" "$3" > why.json
    prints "$1" jq '.steps | all(.passes)' why.json
}
is_open() { eventually connects web "$@" && explains true "$@"; }
is_closed() { fails connects web "$@" && explains false "$@" && prints 'closed to guests' cat why.json; }

# This namespace has inherited the setting.
echo 0 > /proc/sys/net/ipv4/ip_forward
namespace nas
ip link add eth1 up type veth peer name eth0 netns nas
ip address add 172.30.0.1/24 dev eth1
at nas sh -ec 'ip link set eth0 up; ip address add 172.30.0.2/24 dev eth0; ip route add default via 172.30.0.1'
at pc ip route add 172.30.0.0/24 via 192.168.1.10
serve nas 2049
serve far 80
serve n1 22
up
tenant shop
as shop net create shop --subnet 10.1.0.0/24 --nat true
guest web n1 shop shop 10.1.0.10
