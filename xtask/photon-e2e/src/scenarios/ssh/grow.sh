#!/bin/bash
# The README's node becomes three with the commands that the cloud prints. A dead and a retiring voter are replaced.
# shellcheck source=/dev/null disable=SC2154 # `commit` is hosts.sh's.
. "$(dirname "$0")/hosts.sh"

for host in h1 h2 h3; do new_host $host; done
as_root h1 'dpkg -i /mnt/photon.deb; photon up --install; photon storage bucket create kept'
head -c 3000000 /dev/urandom > object
as_root h1 'photon storage object put /mnt/object kept/first'

prints 'photon node add HOST' as_root h1 'photon doctor'
add="photon node add $(address_of h2) --package /mnt/photon.deb --yes"
refused "photon up --install --address $(address_of h1)" as_root h1 "$add"
as_root h1 "$(grep -o 'photon up .*' refusal.log)"
refused 'give the package' as_root h1 "photon node add $(address_of h2) --yes"
refused 'Pass --yes' as_root h1 "${add% --yes}"
as_root h2 'test ! -e /usr/bin/photon; test ! -e /var/cache/photon/packages'
as_root h1 "$add" &> added.log
prints 'tolerates no failure' cat added.log
prints 'photon node add HOST --package=/mnt/photon.deb' cat added.log
as_root h2 'dpkg-query --show photon'

# From the laptop. One bad host stops the command before the good one changes.
log_in h1
tarball="-it's a \"new\" \$(photon).tar.gz"
mv photon.tar.gz "./$tarball"
add=("$PHOTON" node add "--package=$tarball" --yes -- "ada@$(address_of h3)")
refused 192.168.1.99 "${add[@]}" 192.168.1.99
for name in "-oProxyCommand=touch $PWD/injected" "a b'; touch $PWD/injected; '"; do
    refused 'no node was changed' "${add[@]}" "$name"
done
[[ ! -e injected ]]
other_build other 0badc0de
refused "the package has" photon node add "$(address_of h3)" --package other.deb --yes
refused 'second node named h2' photon node add "$(address_of h3)" --package photon.deb --name h2 --yes
as_root h3 'test ! -e /usr/local/bin/photon; test ! -e /var/lib/photon'

# No token is on a command line, and the host finishes without the command.
while sleep 0.1; do ps -ww -o args= -p "$(for name in n1 h3; do ip netns pids $name; done | paste -sd,)"; done > commands &
watcher=$!
for step in 'Plan:' 'h3: installing'; do kill_at "$step" "${add[@]}"; done
WITHIN=180 eventually as_root h3 'photon status'
kill $watcher
prints 'up --install' cat commands
fails grep pcj_ commands
prints 'tolerates 1 failure' "${add[@]}"
as_root h3 'test -e /usr/local/share/doc/photon/README.md; ! journalctl | grep pcj_'
runs "$commit" node-1 h2 h3

photon image import guest/disk.qcow2 --name small
import_writer
photon vm launch small web --memory 128M --node h2
photon vm launch writer mirrored --memory 64M --node h3 --recovers
photon vm launch writer alone --memory 64M --node h3
photon storage object put object kept/second
is_settled() { photon -o json storage status | jq -e '.degraded_bytes + .moving_bytes == 0 and .failures_tolerated >= 1'; }
WITHIN=300 eventually is_settled
WITHIN=180 eventually of mirrored '.state == "RUNNING" and .reason == ""'

# A dead voter with the only copy of a disk stays.
power_off h3
new_host h3
replace=("$PHOTON" node replace h3 "root@$(address_of h3)" --package photon.deb --yes)
WITHIN=120 eventually refused 'instance default/alone: lost' "${replace[@]}"
prints h3 photon node list
prints alone photon vm list
as_root h3 'test ! -e /usr/bin/photon'

# The new host has the old name and address.
photon vm delete alone --no-wait --yes
# Until `mirrored` has failed over, this only finishes the deletion.
photon node remove h3 --service vm --yes || omits alone photon vm list
for step in '^removed h3' '^removed disk' 'h3: joining'; do kill_at "$step" "${replace[@]}"; done
prints 'tolerates 1 failure' "${replace[@]}"
prints 'nothing is left to do' "${replace[@]}"
photon -o json node list | jq -e 'map([.name, .number, .voter]) == [["node-1", 1, true], ["h2", 2, true], ["h3", 4, true]]'
eventually disks_are_settled 3

# A retiring voter hands over its guest, its objects and its vote.
eventually boot_id web
before=$(boot_id web)
new_host h4
replace=("$PHOTON" node replace h2 "ada@$(address_of h4)" --package photon.deb --yes)
kill_at 'h4 serves as a standby' "${replace[@]}"
prints 'tolerates 1 failure' "${replace[@]}"
power_off h2
photon -o json node list | jq -e 'map([.name, .voter]) == [["node-1", true], ["h3", true], ["h4", true]]'
[[ $(boot_id web) == "$before" ]]
WITHIN=300 eventually is_settled
eventually photon doctor

# Only hosts that these commands have set up remain.
power_off h1
for key in first second; do eventually has "kept/$key" object; done
eventually photon dns zone create example.org
