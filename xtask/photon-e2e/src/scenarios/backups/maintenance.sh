#!/bin/bash
# A restore neither returns a node in maintenance to a site's name, nor takes a node out that has returned.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"
. "$(dirname "$0")/common.sh"

# name_has ADDRESSES
name_has() { [[ $(at pc dig +short -p 5300 @192.168.1.10 www.example.org | sort | paste -sd ' ') == "$1" ]]; }
# restore_with BACKUP RECORD: that backup has the record, so once it is served, the restore has taken effect.
restore_with() {
    photon restore nas --backup "$1" --data n1 --yes
    eventually prints 192.0.2.1 at pc dig +short -p 5300 @192.168.1.10 "$2.example.org"
}
# backup_with RECORD: prints the name of a backup that has the record, which is deleted afterwards.
backup_with() {
    photon dns record create example.org "$1" A 192.0.2.1 >&2
    backup create nas >&2
    photon dns record delete example.org "$1" A >&2
    query 'max_by(.name).name' list nas
}

up
namespace n2
cable n2 11
up_at n2 --name n2 --join "$(join_token)" --no-object-disks
mkdir nas
add_target nas nas
photon dns zone create example.org
photon lb create web --listen 80 --member 192.168.1.20:80 --check none --dns-name www.example.org
eventually name_has '192.168.1.10 192.168.1.11'
backup_with serving > serving.name

photon node maintenance n2
eventually name_has 192.168.1.10
backup_with away > away.name
restore_with "$(< serving.name)" serving
eventually name_has 192.168.1.10

photon node maintenance n2 --cancel
restore_with "$(< away.name)" away
eventually name_has '192.168.1.10 192.168.1.11'
