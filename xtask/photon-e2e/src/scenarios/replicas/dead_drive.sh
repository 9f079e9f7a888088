#!/bin/bash
# A guest writes all the time. It has a snapshot restored, loses its drive, and later its node. The drives are loop
# devices with ext4.
# shellcheck source=/dev/null disable=SC2034,SC2154 # The variables are shared with writer.sh.
. "$(dirname "$0")/writer.sh"
. "$(dirname "$0")/drives.sh"

export PLASMAVMC__NODE__FENCING_TIME_S=20
add_loop_drive() {
    truncate -s 4G "$1.image"
    mkfs.ext4 -q -m 0 -T largefile4 -J size=4 -E lazy_itable_init=1 "$1.image"
    mkdir "$1.drive"
    mount -o loop,noinit_itable "$1.image" "$1.drive"
    use_drive "$1"
}
break_loop_drive() {
    truncate -s 0 "$1.image"
    losetup --set-capacity "$(findmnt -no SOURCE "$PWD/$1.drive")"
}

primary=n2
replica=n3
add_loop_drive n1
up
for n in 2 3; do
    add_loop_drive n$n
    join $n
    eventually pool_is n$n '^$'
done
photon vm node cordon n1
launch_writer --pool fast
photon vm launch writer bystander --memory 64M --no-network --node n2
bystander=$(qemu_of bystander)
photon vm node uncordon n1

declare -A sectors
# take_snapshot NAME: it must be in both files when the command returns, and must cost no copy.
take_snapshot() {
    local option
    photon vm snapshot create writer "$1"
    snapshot_is_protected "$1"
    option=snapshot.name=$(snapshot_id "$1")
    sectors[$1]=$(stored "$(file_at $replica)" -l "$option")
    mv content.raw "$1.raw"
    stored "$(file_at $primary)" -l "$option"
    cmp content.raw "$1.raw"
    has_caught_up "the snapshot $1"
}
take_snapshot first
take_snapshot unwanted
take_snapshot second
((sectors[first] > 0 && sectors[second] > sectors[first]))
unwanted=$(snapshot_id unwanted)
photon vm snapshot delete unwanted
omits "$unwanted" qemu-img snapshot -lU "$(file_at $replica)"
has_caught_up 'a deletion'
photon vm snapshot restore first
has_copies $replica
has_caught_up 'a restore'

# The last stored sector may be acknowledged only after the pause.
photon vm pause writer
flushed=$(($(stored "$(file_at $primary)") - 1 - $(acknowledged)))
photon vm resume writer

# moves_to NODE: waits until the guest writes there, and checks that it had no gap to fill.
moves_to() {
    primary=$1
    WITHIN=120 eventually has_acknowledged 1
    echo "the guest wrote on $1 after $((SECONDS - start)) s" >> notes
    flushed=$((flushed + $(wc -l < last_console)))
    keeps_writing
    local total=$((flushed + $(acknowledged)))
    (($(stored "$(file_at "$1")") >= total))
    echo "all $flushed flushed blocks are there" >> notes
}

ln "$(console)" last_console
old_guest=$(qemu_of writer)
start=$SECONDS
break_loop_drive n2
moves_to n3
wait_for_exit "$old_guest"
[[ $(qemu_of bystander) == "$bystander" ]]
pool_is n2 'cannot be written|is not writable'
eventually prints 'instance writer switched to its replica, because storage pool fast on n2' doctor
eventually has_copies n1
eventually snapshot_is_protected first
snapshot_is_protected second

ln -f "$(console)" last_console
start=$SECONDS
end_all n3
moves_to n1

photon vm stop writer --now
for name in first second; do
    photon vm snapshot restore $name
    photon vm volume export "$volume" "restored-$name.raw"
    cmp "restored-$name.raw" $name.raw
done
