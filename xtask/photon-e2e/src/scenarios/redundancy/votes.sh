#!/bin/bash
# Interrupted promotions finish, maintenance protects the quorum, and a laptop avoids a node that is cut off.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

status() { as laptop status 2>&1; }
up
for n in 2 3; do
    namespace n$n
    cable n$n $((9 + n))
done

# The leader restarts between adding n2 and promoting it.
n1/bin/chainfire member add https://192.168.1.11:7401
stop n1 TERM
up
up_at n2 --name n2 --join "$(join_token --voter)"

# An earlier release left n3 as a plain learner. It cannot request its vote while its client port is blocked.
n1/bin/chainfire member add --learner https://192.168.1.12:7401
at n3 nft -f - << 'END'
add table ip test
add chain ip test input { type filter hook input priority 0; }
add rule ip test input iif lo tcp dport 2379 reject with tcp reset
END
up_at n3 --name n3 --join "$(join_token --voter)"
read -ra login < <(photon login --print)
as laptop "${login[@]:1}"
eventually prints '2 of 2 voters ready: the cloud tolerates no failure' status
eventually prints 'no vote in chainfire' as laptop doctor
# The laptop might ask n3, which cannot reach its own ChainFire.
refused 'until n3 has its vote' photon node maintenance n2
at n3 nft delete table ip test
eventually prints 'tolerates 1 failure' status
eventually disks_are_settled 3

# Of two concurrent requests at different voters, exactly one succeeds.
on n2 node maintenance n2 &> n2.request &
first=$!
on n3 node maintenance n3 &> n3.request &
second=$!
wait $first $second || true
cat n2.request n3.request
absent=$(grep -l 'can be switched off' n2.request n3.request | cut -d. -f1)
[[ $absent == n[23] ]]
prints "end the maintenance of $absent" cat n2.request n3.request
as laptop node maintenance "$absent"
refused "end the maintenance of $absent" as laptop node maintenance n1
refused "end the maintenance of $absent" as laptop node remove n1 --yes
stop "$absent" TERM
prints 'down (maintenance)' as laptop node list
up_at "$absent"
refused "end the maintenance of $absent" photon node maintenance n1
photon node maintenance "$absent" --cancel
omits maintenance photon node list
photon node maintenance n1
photon node maintenance n1 --cancel

# n1 still accepts the laptop's connections, but has no quorum.
ip route add blackhole 192.168.1.11
ip route add blackhole 192.168.1.12
eventually on n2 dns zone create majority.test
as laptop dns zone create laptop.test
as laptop storage bucket create laptop
as laptop project create laptop
prints n3 as laptop node list
as tablet "${login[@]:1}"
prints laptop.test as tablet dns zone list
