#!/bin/bash
# Voters and a worker move while the others run, and two voters swap their addresses.
# shellcheck source=/dev/null
. "$(dirname "$0")/hosts.sh"

first_node n2 192.168.1.102
add_node n3 192.168.1.103 --voter
add_node n4 192.168.1.104 --voter
add_node n5 192.168.1.105
eventually tolerates_a_failure
eventually disks_are_settled 4
head -c 3000000 /dev/urandom > object
photon storage bucket create kept
photon storage object put object kept/object
photon dns zone create example.org
photon net create shop --subnet 10.1.0.0/24
guest web n2 default shop 10.1.0.10
guest db n5 default shop 10.1.0.11
eventually ask web 10.1.0.11:80

# move NODE ADDRESS
move() {
    on "$1" down --data "$1"
    set_address "$1" "$2"
    up_at "$1" --address "$2"
}
# worker_follows ADDRESS NAME: its DNS server gets a new record.
worker_follows() {
    eventually photon dns record create example.org "$2" TXT written
    eventually prints written at far dig +short +tries=1 +time=1 -p 5300 "@$1" "$2.example.org" TXT
}

# A client writes while a voter moves, as after a new lease.
write_records() {
    local count=0
    until [[ -e enough ]]; do photon dns record create example.org "w$((count += 1))" TXT written || return; done
}
write_records &> writer.log &
writer=$!
set_address n3 192.168.1.113
refused 'photon up --address' on n3 doctor
fails grep -E 'node (remove|recover)' refusal.log
refused 'stop it with Ctrl-C' on n3 up --data n3 --address 192.168.1.113
move n3 192.168.1.113
eventually has_addresses n2=192.168.1.102 n3=192.168.1.113 n4=192.168.1.104 n5=192.168.1.105
touch enough
wait $writer

# The worker keeps running while the last voter that it was configured with moves.
move n4 172.20.5.54
move n2 172.20.5.52
eventually has_addresses n2=172.20.5.52 n3=192.168.1.113 n4=172.20.5.54 n5=192.168.1.105
worker_follows 192.168.1.105 first
kill_and_wait "$(process n5 'bin/flashdns ')"
worker_follows 192.168.1.105 second
eventually ask web 10.1.0.11:80

# A node does not take the address of one that is off, and a cancelled move is withdrawn.
on n4 down --data n4
set_address n4 172.20.5.64
on n5 down --data n5
set_address n5 172.20.5.54
spawn_at n5 --address 172.20.5.54
eventually grep 'waiting for n4 to give up 172.20.5.54' n5.log
prints 192.168.1.105 photon node list
interrupt n5
set_address n5 172.20.5.55
up_at n5 --address 172.20.5.55
set_address n4 172.20.5.54
up_at n4
eventually has_addresses n2=172.20.5.52 n3=192.168.1.113 n4=172.20.5.54 n5=172.20.5.55
eventually ask web 10.1.0.11:80

# Two voters swap, and the cloud has no quorum meanwhile.
on n3 down --data n3
on n4 down --data n4
set_address n4 172.20.5.64
set_address n3 172.20.5.54
set_address n4 192.168.1.113
spawn_at n3 --address 172.20.5.54
up_at n4 --address 192.168.1.113
is_up n3
eventually has_addresses n2=172.20.5.52 n3=172.20.5.54 n4=192.168.1.113 n5=172.20.5.55
eventually photon storage doctor
eventually photon doctor

# A copy of a running node cannot take its place, and another cloud is no peer.
power_on n6 172.20.5.56
mkdir n6 && cp -a n5/{pki,machine.json,nodes} n6
refused 'this node still runs at 172.20.5.55' on n6 up --data n6 --address 172.20.5.56
rm -r n6
up_at n6 --name n3 --address 172.20.5.56
power_off n5
power_on n5 10.9.0.5
at router ip address add 10.9.0.1/24 dev lan
at n5 nft 'add table inet test; add chain inet test output { type filter hook output priority 0; }
    add rule inet test output ip daddr != 172.20.5.56 reject'
refused '172.20.5.56 is not a node of this cloud' on n5 up --data n5 --address 10.9.0.5 --peer 172.20.5.56
power_off n5 n6

was_never_forced
power_off n2
type_at n3
eventually photon dns record create example.org last TXT written
prints w1. photon dns record list example.org
