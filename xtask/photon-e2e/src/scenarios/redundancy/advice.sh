#!/bin/bash
# An operator types the commands that a refused drain and a replaced CA call for.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

up
join 2
eventually disks_are_settled 2
photon storage bucket create files
photon storage object put "$0" files/object

refusal=$(fails photon node drain n2 2>&1)
read -ra advice < <(grep -o 'photon storage disk drain .* --reduce-redundancy' <<< "$refusal")
"${advice[@]}"
prints 'n2 is empty' photon node drain n2
has files/object "$0"
photon node drain n2 --cancel

read -ra login < <(photon login --print)
as laptop "${login[@]:1}"
photon secret replace ca --yes
eventually fails as laptop node list
read -ra login < <(photon login --print)
as laptop "${login[@]:1}" 2> login.log
grep 'had another CA' login.log
prints n2 as laptop node list

# Another CA at another address is another cloud.
refused 'there is a context "remote" already' as laptop login 192.168.1.11 --ca-sha256 "$(printf %064d 0)" --token "${login[-1]}"
