#!/bin/bash
# A full and two incremental backups of a running guest, in another cloud's S3. Also images in and out.
# shellcheck source=/dev/null disable=SC2016 # Guests expand their own scripts.
. "$(dirname "$0")/../scripts/lan.sh"

up
namespace n2 && cable n2 11
up_at n2 --name n2 --address 192.168.1.11
on n2 storage bucket create safe
on n2 -o json storage key create > key.json
jq -r .secret_key key.json > secret
target=(vm backup target add far s3://safe/vms --endpoint https://192.168.1.11:9000 --ca n2/pki/ca.crt --secret-key-file secret)
refused InvalidAccessKeyId photon "${target[@]}" --access-key wrong
target+=(--access-key "$(jq -r .access_key key.json)")
photon "${target[@]}"

# The guest comes as an OVA by URL. Half of that is no image.
qemu-img convert -O vmdk guest/disk.qcow2 disk.vmdk
echo '<Envelope/>' > small.ovf
tar cf small.ova small.ovf disk.vmdk
for file in small.ova disk.vmdk; do
    head -c 4M $file > half
    refused 'cut short' photon image import half
done
refused 'not a disk' photon image import small.ovf
busybox httpd -f -p 127.0.0.1:8000 &
eventually refused 404 photon image import http://127.0.0.1:8000/none.ova
photon image import 'http://127.0.0.1:8000/small.ova?download=1'
head -c 16M /dev/urandom > 0.raw
photon image import 0.raw --name random
photon vm volume create data --image random --size 1025M
photon vm launch small web --memory 128M --volume data --no-network
eventually inside web true

# Each state is also written to a file here. The last change erases a chunk, and writes behind the first index page.
truncate -s 1025M 0.raw
changes=('' true 'echo one | dd of=$disk conv=notrunc,fsync seek=9000'
    'dd if=/dev/zero of=$disk conv=notrunc bs=1M count=1; echo two | dd of=$disk conv=notrunc,fsync seek=2097160')
ids=()
for n in 1 2 3; do
    cp $((n - 1)).raw $n.raw
    disk=$n.raw sh -ec "${changes[n]}"
    inside web "disk=/dev/vdb; ${changes[n]}"
    photon -o json vm backup create web --target far > backup.json
    jq -e "if $n == 1 then .transferred_bytes > 16e6 else .transferred_bytes < 1.1e6 and .read_bytes == 1048576 end" backup.json
    ids[n]=$(jq -r .id backup.json)
done
photon vm volume export data live.raw
qemu-img compare live.raw 3.raw

tenant shop
as shop -o json vm backup list --target far | jq -e 'length == 0'
refused 'no backup' as shop vm backup restore "${ids[1]}" --target far --no-network
refused 'no backup' as shop vm backup delete "${ids[1]}" --target far

# restores NODE N [OPTIONS]
restores() {
    on "$1" vm backup restore "${ids[$2]}" "back-$2" --target far --no-network "${@:3}"
    on "$1" vm volume export "$(on "$1" -o json vm show "back-$2" | jq -r '.volumes[1].volume_id')" "$1-$2.raw"
    qemu-img compare "$1-$2.raw" "$2.raw"
}
on n2 "${target[@]}"
restores n1 2 --off
restores n2 1 --off
photon vm backup delete "${ids[1]}" --target far
restores n2 2 --off
restores n2 3

photon vm backup schedule web --every 10s --keep 1 --target far
scheduled() { photon -o json vm backup list web --target far | jq -er "map(select(.is_scheduled).id) | select(length == 1 and .[0] != \"${1-}\")[0]"; }
eventually scheduled
first=$(cat last.log)
photon image capture web captured
photon vm launch captured copy --no-network --memory 128M
photon vm export copy copy.raw
qemu-img compare copy.raw guest/disk.qcow2
photon vm delete copy
eventually on n2 vm exec back-3 -- true
eventually scheduled "$first"
photon vm backup schedule web --off
photon -o json vm backup list --target far | jq -e 'map(select(.is_scheduled | not)) | length == 2'
is_clean() {
    for id in $(photon -o json vm backup list --target far | jq -r '.[].id'); do photon vm backup delete "$id" --target far; done
    [[ $(photon -o json vm snapshot list) == '[]' ]] && omits vms on n2 storage object list safe
}
eventually is_clean
