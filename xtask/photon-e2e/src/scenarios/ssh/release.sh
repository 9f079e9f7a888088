#!/bin/bash
# Three nodes of release 0.4.0 are upgraded under load, with the commands of upgrading.md.
# shellcheck source=/dev/null disable=SC2154 # `commit` is hosts.sh's.
. "$(dirname "$0")/cloud.sh"

repack old "strip -o bin/photon '$PWD/release/bin/photon'"
new=$PHOTON
PHOTON=$PWD/release/bin/photon
for host in h1 h2 h3; do new_host $host; done
install_by_hand h1 old.deb "--address $(address_of h1)"
install_by_hand h2 old.deb "--join $(token --voter)"
TARBALL=yes install_by_hand h3 old.deb "--join $(token --voter)"
log_in h1
fill 3
start_load h1 h2 h3

commands=$(grep '^ *[a-z].* photon_0.5.0_amd64.deb' "$repository/docs/operations/upgrading.md" | sed 's/sudo //')
as_root h1 "cp /mnt/photon.deb photon_0.5.0_amd64.deb; $commands --yes" &> upgrade.log
prints 'no way back' cat upgrade.log
prints 'there is no backup' cat upgrade.log
PHOTON=$new
runs "$commit" h1 h2 h3
for host in h1 h2 h3; do
    is_whole $host
    prints "$commit" as_root $host 'photon --version'
done
as_root h3 'test ! -e /usr/bin/photon'
eventually as_root h1 "journalctl | grep 'the data has a new format'"
verify
eventually photon doctor

# The upgraded cloud outlives a node.
power_off h1
eventually has load/"$(tail -1 uploaded)" object
eventually photon db record put carts ada/book 4
