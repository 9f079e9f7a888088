#!/bin/bash
# A replica outlasts a maintenance, its file outlasts a move, and a file with lost snapshots outlasts a failover. A
# replica that nothing needs is deleted.
# shellcheck source=/dev/null disable=SC2034,SC2154 # The variables are shared with writer.sh.
. "$(dirname "$0")/writer.sh"
. "$(dirname "$0")/drives.sh"

export PLASMAVMC__NODE__FENCING_TIME_S=20
primary=n2
replica=n3
for node in n1 n2 n3; do new_drive $node; done
use_drive n1
up
for n in 2 3; do
    use_drive n$n
    join $n
    eventually pool_is n$n '^$'
done
eventually disks_are_settled 3
photon vm node cordon n1
launch_writer --pool fast
photon vm node uncordon n1
restart_node() {
    use_drive "$1"
    up_at "$1"
    eventually pool_is "$1" '^$'
}

echo 'A maintenance moves no replica.' >&2
photon vm snapshot create writer first
photon node maintenance n3
eventually prints "writer (its replicas' node n3 is cordoned" doctor
stop n3 TERM
end_all n3
eventually has_copies ''
keeps_writing
restart_node n3
photon node maintenance n3 --cancel
synchronize 'a maintenance'
((sent <= 500))
eventually snapshot_is_protected first

echo 'A snapshot that the replica has missed is copied later.' >&2
end_all n3
eventually has_copies ''
prints unprotected eval 'photon vm snapshot create writer missed 2>&1'
restart_node n3
eventually snapshot_is_protected missed
snapshot_is_protected first
eventually eval "photon -o json vm orphan list | jq -e 'length == 0'"

echo 'If a failover comes first, an operator makes a volume of the snapshot.' >&2
end_all n3
eventually has_copies ''
photon vm snapshot create writer stranded
count=$(stored "$(file_at n2)" -l "snapshot.name=$(snapshot_id stranded)")
# The replica can catch up, but its drive has no room for a second file.
mount -o "remount,size=$(($(df --output=used -k n3.medium | tail -1) + (100 << 10)))k" n3.medium
restart_node n3
eventually has_copies n3
eventually prints 'instances have snapshots without a replica: writer' doctor
snapshot_is stranded '.protection == "UNPROTECTED"'
end_all n2
free_drive n3
eventually of writer '.machine == "n3" and .state == "RUNNING"'
primary=n3
snapshot_is stranded '.state == "FAILED"'
snapshot_is missed '.state == "READY"'
eventually has_copies n1
restart_node n2
orphan() { photon -o json vm orphan list | jq -er '.[] | select(.snapshots[0].name == "stranded").id'; }
eventually orphan
photon vm orphan adopt "$(orphan)" --snapshot stranded --name rescued
photon vm volume export rescued rescued.raw
(($(count_sectors rescued.raw) == count))
photon vm orphan discard "$(orphan)" --yes
photon vm volume delete rescued --yes

echo 'If the source fails during a move, an operator adopts the former replica.' >&2
count=$(stored "$(file_at n1)")
# The destination accepts the move, but receives nothing.
kill -STOP "${pids[n2.drive]}"
photon vm move writer n2 --no-wait
eventually has_copies ''
kill_drive n3
kill -CONT "${pids[n2.drive]}"
eventually prints "$volume" photon vm orphan list
photon vm orphan adopt "$volume" --node n1
primary=n1
eventually of writer '.machine == "n1" and .state == "RUNNING"'
keeps_writing
(($(stored "$(file_at n1)") > count))
eventually has_copies n2
eventually snapshot_is_protected first

echo 'A replica that nothing needs is deleted, and frees its reservation.' >&2
photon vm update writer --recovers false
eventually fails test -L "$(file_at n2)"
photon -o json vm node pools | jq -e 'all(.node != "n2" or .reserved_gib == 0)'
keeps_writing
