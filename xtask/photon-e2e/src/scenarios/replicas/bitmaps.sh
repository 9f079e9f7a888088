#!/bin/bash
# A replica receives only changes after restarts and resizes, and the whole disk when the changes are unknown.
# shellcheck source=/dev/null disable=SC2034,SC2154 # The variables are shared with writer.sh.
. "$(dirname "$0")/writer.sh"

primary=n1
replica=n2
up
join 2
eventually prints n2 photon vm node list
launch_writer
ln "$(file_at n2)" first_replica

power_off() { photon vm stop writer --now; }
lose_replica() {
    end_all n2
    eventually has_copies ''
    keeps_writing
}
restart_service() {
    kill_and_wait "$(process n1 'plasmavmc serve')"
    eventually photon vm pause writer
    photon vm resume writer
}

photon vm volume grow "$volume" 2G
eventually prints 'virtual size: 2 GiB' qemu-img info -U "$(file_at n2)"
has_caught_up 'a resize'

power_off
photon vm volume grow "$volume" 3G
photon vm start writer
has_caught_up 'an offline resize'

restart_service
kill -STOP "$(process n2 '^[^ ]*qemu-storage-daemon')"
has_caught_up "a hang of an adopted guest's replica"

photon vm snapshot create writer early
photon vm backup create writer
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase
(umask 077 && echo 'a passphrase for the test' > passphrase)
mkdir backups
photon backup create "$PWD/backups" --data n1
lose_replica
restart_service
keeps_writing
# A node that shuts down ends its guests in this way.
kill -TERM "$(process n1 "guest=$id")"
keeps_writing
power_off
up_at n2
# These records claim that the replica is in sync.
photon restore backups/*.tar.age --data n1 --yes
eventually photon vm start writer
has_caught_up 'restarts of the service, the guest and the replica, and a restore of the database'
[[ $(file_at n2) -ef first_replica ]]
rm first_replica

photon vm snapshot restore early
has_caught_up 'a rollback'

# The restart saves the bitmap, and the crash leaves it incomplete.
power_off
photon vm start writer
kill_and_wait "$(process n1 "guest=$id")"
was_copied_in_full 'a crash of QEMU'

# An operator who changes a volume's file by hand deletes its marker.
lose_replica
power_off
rm "$(file_at n1 copied)"
qemu-io -c 'write -P 7 9M 64k' "$(file_at n1)"
up_at n2
photon vm start writer
was_copied_in_full 'a manual change'

# Restored records can assign a volume to a node whose file has since become a replica.
power_off
printf '1  incomplete' > "$(file_at n1 copied)"
photon vm volume grow "$volume" 4G
refused 'partly synchronized replica' photon vm start writer
