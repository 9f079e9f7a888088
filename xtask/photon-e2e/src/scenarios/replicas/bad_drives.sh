#!/bin/bash
# Drives fill up, are unmounted, fail and hang, under the primary copy and under the replica.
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
photon vm node cordon n1
launch_writer --pool fast
photon vm node uncordon n1

third_node() { printf '%s\n' n1 n2 n3 | grep -vxe "$primary" -e "$replica"; }
# Waits until the guest runs on its replica's node, and has a new replica on the third one.
is_handed_over() {
    local third
    third=$(third_node)
    eventually of writer ".machine == \"$replica\" and .state == \"RUNNING\""
    echo "after $1, the guest ran again in $((SECONDS - start)) s" >> notes
    former=$primary
    primary=$replica
    replica=$third
    keeps_writing
    eventually has_copies "$replica"
}

echo 'A replica leaves a failed drive.' >&2
kill_drive n3
replica=n1
eventually has_copies n1
revive_drive n3
eventually fails test -L "$(file_at n3)"

echo 'A guest leaves a full drive when a write does not fit.' >&2
photon vm pause writer
photon vm snapshot create writer first
fill_drive $primary
start=$SECONDS
photon vm resume writer
is_handed_over 'a full drive'
pool_is "$former" 'is full'
free_drive "$former"
eventually snapshot_is_protected first

echo 'A guest leaves a drive that hangs, and does not run again when the drive returns.' >&2
old_guest=$(qemu_of writer)
start=$SECONDS
kill -STOP "${pids[$primary.drive]}"
is_handed_over 'a hang'
kill -CONT "${pids[$former.drive]}"
wait_for_exit "$old_guest"
eventually pool_is "$former" '^$'

echo 'A stopped instance takes snapshots in both copies, and leaves an unmounted drive.' >&2
photon vm stop writer --now
photon vm snapshot create writer second
snapshot_is_protected second
count=$(stored "$(file_at "$primary")")
unmount_drive "$primary"
eventually of writer ".machine == \"$replica\" and .state == \"OFF\""
pool_is "$primary" 'not( be)? mounted'
mount_drive "$primary"
primary=$replica
photon vm snapshot restore first
(($(stored "$(file_at "$primary")") < count))
photon vm snapshot restore second
(($(stored "$(file_at "$primary")") == count))
photon vm start writer
eventually snapshot_is_protected second
replica=$(photon -o json vm volume show "$volume" | jq -er '.copies[0]')

echo 'While the other node cannot take the guest, it stays paused, and keeps its replica.' >&2
photon vm node cordon "$replica"
kill_drive "$primary"
eventually prints "instance writer is paused: storage pool fast on $primary" doctor
eventually refused "its only good copy is on $replica" photon node check "$replica"
refused 'keeps its replica' photon vm move writer "$(third_node)"
has_copies "$replica"
start=$SECONDS
photon vm node uncordon "$replica"
is_handed_over 'an uncordon'
