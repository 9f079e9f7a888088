#!/bin/bash
# Voters that a recovery or a restore has removed stop for good when they reach a survivor, and keep their data.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

# stops NODE COMMAND
stops() {
    eventually grep "^error: this node was removed from the cloud by .photon $2" "$1.log"
    # shellcheck disable=SC2154 # Set by common.sh.
    fails wait "${pids[$1]}"
    unset "pids[$1]"
    eventually has_no_processes "$1"
    ls -d "$1"/flaredb-*/raft "$1"/chainfire-*/raft
}
has_no_processes() { [[ -z $(ip netns pids "$1") ]]; }

up
join 2 --voter
join 3 --voter
join 4
for node in n2 n3; do
    stop $node KILL
    end_all $node
done
stop n1 TERM
photon node recover --data n1 --yes
up
eventually test -e n4/pki/removal-notices

# n2 reaches only the voter, and n3 only the worker.
at n2 ip route add blackhole 192.168.1.13
at n3 ip route add blackhole 192.168.1.10
spawn_at n2
spawn_at n3
stops n2 'node recover'
stops n3 'node recover'
stop n4 TERM
photon node remove n4 --yes
photon dns zone create survivor.test

# Without any contact, neither `photon up` nor a server that systemd starts runs again.
refused 'was removed' on n3 up --data n3
refused 'was removed' on n3 node recover --data n3 --yes
code=0
at n3 n3/bin/flaredb serve --config n3/config/flaredb-3.toml || code=$?
((code == 64))

# n2 joins again after the backup, and keeps running while n1 is restored on a new host.
echo 'a passphrase for this test' > passphrase
mkdir backups
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
backup=$(photon -o json backup create backups --data n1 | jq -r .location)
up_at n2 --join "$(join_token --voter)"
stop n1 TERM
mv n1 n1.lost
photon restore "$backup" --data n1 --passphrase-file passphrase --yes
up
stops n2 restore
prints survivor.test photon dns zone list
photon dns zone create restored.test
