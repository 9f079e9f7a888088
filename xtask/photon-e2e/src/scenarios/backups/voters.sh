#!/bin/bash
# A voter dies during a scheduled backup. The one other voter that has the directory continues its schedules.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/common.sh"

up
join 2 --voter
join 3 --voter
mkdir nas
nsenter --mount --target "${pids[n2]:?}" mount -t tmpfs empty "$PWD/nas"
eventually prints 'tolerates 1' eval 'photon status 2>&1'

# Schedules of two nodes share a directory, but not their counts.
add_target shared nas/repository
on n3 backup schedule nas/archives --every 1d --keep 1 --passphrase-file passphrase --data n3
daily=$(ls nas/archives/*.age)
# Any voter may run a schedule, so n3 gets the directory back only once n1 is in a backup.
nsenter --mount --target "${pids[n3]:?}" mount -t tmpfs empty "$PWD/nas"
photon backup schedule nas/archives --every 20s --keep 1 --passphrase-file passphrase --data n1
photon backup schedule shared --every 20s --keep 2 --only metadata --data n1
backup() { on n3 backup "$@" --data n3; }

# A backup that has taken its own lock watches the lock of an unknown process for a minute, which holds it there.
echo '{"host": "elsewhere", "pid": 1}' > nas/repository/photon-locks/rival.write
eventually grep 'is locked by process 1 on' n1/logs/backup.log
is_n1_writing() { compgen -G 'nas/repository/photon-locks/*-*.write' && test -e n1/backup.tmp; }
is_n1_writing
nsenter --mount --target "${pids[n3]}" umount "$PWD/nas"
stop n1 KILL
rm nas/repository/photon-locks/rival.write
rm passphrase
eventually prints 'the backup process or its node stopped' backup schedules
WITHIN=180 eventually query 'length == 3 and all(.last_result | .node == "n3" and .error == "")' schedules
refused '' grep -E 'error|wrote' n2/logs/backup.log

backup unschedule shared
backup unschedule archives-n1
backup verify shared
query 'length == 2' list shared
query 'length == 2' list nas/archives
test -e "$daily"
