#!/bin/bash
# Lost disks come back from a backup: in place, and from two nodes and a pool onto one new host.
# shellcheck source=/dev/null disable=SC2154 # `pids` is common.sh's.
. "$(dirname "$0")/../scripts/lan.sh"

up
join 2
stop n2 TERM
mkdir fast
printf '[node.pools.fast]\npath = "%s"\nrequire_mount = false\n' "$PWD/fast" >> n2/config/plasmavmc.toml
up_at n2
eventually disks_are_settled 2
echo 'a long passphrase' > passphrase
photon backup --data n1 target add safe "$PWD/safe" --passphrase-file passphrase
head -c 4M /dev/urandom > random.raw
photon image import random.raw --name random
photon image import guest/disk.qcow2 --name small
photon vm volume create data --image random --size 4M
photon vm volume import random.raw spare --node n2
photon vm launch small web --memory 128M --volume data --node n1
photon vm launch small db --memory 128M --node n2 --pool fast --disk 128M
photon vm launch random secure --memory 128M --node n2 --firmware uefi --tpm --no-network
photon vm launch random unused --memory 64M --node n2 --no-network --off
photon vm stop secure --now
cp n2/plasmavmc/volumes/*.tpm saved.tpm
eventually inside web true
eventually inside db true
# The image has data here, which must not show through the restored disk.
inside web 'dd if=/dev/zero of=/dev/vdb bs=1M count=1 conv=fsync'
inside db 'echo orders | dd of=/dev/vda bs=1M seek=100 conv=fsync'
checksum=$(inside web 'md5sum /dev/vdb')
photon vm snapshot create db before
identities() { photon -o json vm list | jq -c 'map([.id, .volumes, .interfaces])'; }
identities > identities.json
photon backup --data n1 create safe
name=$(photon -o json backup --data n1 list safe | jq -r '.[0].name')

restore=(restore "$PWD/safe" --backup "$name" --passphrase-file passphrase --data n1 --yes)
doctor() { photon doctor 2>&1 || true; }
# is_random VOLUME
is_random() {
    rm -f actual.raw
    photon vm volume export "$1" actual.raw
    cmp actual.raw random.raw
}

echo 'A lost file fails its instance, is a gap in the next backup, and comes back in place.' >&2
photon vm stop web --now
rm "n1/plasmavmc/volumes/$(of web '.volumes[1].volume_id').qcow2"
refused 'is missing' photon vm start web
eventually prints 'instance web has failed' doctor
refused 'instance web' photon backup --data n1 create safe
grep 'volume spare.*read 0 MiB' refusal.log
rm "n2/plasmavmc/volumes/$(photon -o json vm volume show spare | jq -r .id).qcow2"
photon "${restore[@]}"
eventually prints "$checksum" inside web 'md5sum /dev/vdb'
is_random spare
photon "${restore[@]}" --volume spare --as second
is_random second

echo 'Both nodes are lost. The first restore is killed.' >&2
for instance in web db; do
    photon vm stop $instance --now
done
stop n2 TERM
stop n1 TERM
rm -r n1 n2 fast
"$PHOTON" "${restore[@]}" 2> restore.log &
restore_pid=$!
until grep -q 'restoring instance secure' restore.log; do
    kill -0 $restore_pid
    sleep 0.02
done
kill_and_wait $restore_pid
fails wait $restore_pid
photon "${restore[@]}"
[[ -z $(ls n1/plasmavmc/instances) ]]
cmp n1/plasmavmc/volumes/*.tpm saved.tpm
up
eventually prints "$checksum" inside web 'md5sum /dev/vdb'
eventually prints orders inside db 'dd if=/dev/vda bs=1M skip=100 count=1 | head -c 6'
identities | diff identities.json -
is_random spare
photon -o json vm snapshot list | jq -e 'map(select(.name == "before").state) == ["FAILED"]'
photon vm start secure
photon vm start unused
for instance in web db secure unused; do
    photon vm delete $instance
done

echo 'A launch from an image whose data is lost fails with a reason.' >&2
head -c 8M /dev/urandom > doomed.raw
photon image import doomed.raw --name doomed
truncate -s 0 n1/lightningstor/extents/*.extent
rm -rf n1/plasmavmc/images/*
refused "the image's data is lost" timeout 120 "$PHOTON" vm launch doomed late --memory 64M --no-network
[[ $(of late '.state | ascii_downcase') == failed ]]
