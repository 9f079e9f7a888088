#!/bin/bash
# A cloud and its restored copies take turns on one repository and one directory of archives.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/common.sh"
. "$(dirname "$0")/common.sh"
export PHOTON_PASSPHRASE_FILE=$PWD/passphrase

# back_up_and_expect COUNT: runs both schedules, each of which keeps one backup.
back_up_and_expect() {
    latest=$(query .name schedule nas --keep 1)
    backup schedule ./archives --keep 1
    query "length == $1" list nas
    query "length == $1" list ./archives
}

# park NAME: stops the cloud, and keeps its data under that name.
park() {
    stop n1 TERM
    mv n1 "$1"
}
boot() { start n1 "$PHOTON" up --data n1; }

boot
add_target nas "$PWD/repository"
back_up_and_expect 1
prints 'no backups to adopt' backup adopt nas
park original

prints 'photon backup adopt' photon restore ./repository --data n1
boot
of_original=$latest
back_up_and_expect 2
refused 'loses access' backup target passphrase nas --passphrase-file <(echo 'another horse')

# A restore in place keeps the writer ID, even from the original's backup.
photon restore nas --backup "$of_original" --data n1 --yes
back_up_and_expect 2
query ".[0].name == \"$of_original\"" list nas
of_copy=$latest
park copy

mv original n1
boot
back_up_and_expect 2
query ".[0].name == \"$of_copy\"" list nas
park original

# A copy of the copy is a third writer, until it adopts the others' backups.
photon restore ./repository --backup "$of_copy" --data n1
boot
back_up_and_expect 3
refused 'Pass --yes' backup adopt nas
prints 'adopted 2' backup adopt nas --yes
prints 'adopted 2' backup adopt archives-node-1 --yes
back_up_and_expect 1
backup verify nas
stop n1 TERM
