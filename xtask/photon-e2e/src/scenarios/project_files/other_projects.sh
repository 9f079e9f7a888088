#!/bin/bash
# A bucket and a namespace are restored in their own project, and after its deletion in another. Each restore lists
# what it leaves out, and unpacks no other namespace.
# shellcheck source=/dev/null
. "$(dirname "$0")/common.sh"

listed() { "${@:2}" > listed.log 2>&1 && prints "$1" cat listed.log; }
status_of() { at pc curl -sk -o /dev/null -w '%{http_code}' "https://192.168.1.10:9000/$1"; }
# written_mib COMMAND...: what it and its children write to disks.
written_mib() { (shell=$BASHPID && "$@" >&2 && awk '$1 == "write_bytes:" { print int($2 / 1048576) }' "/proc/$shell/io"); }

head -c 300K /dev/urandom > cat.jpg
cat > photos.toml << 'END'
name = "app"
namespace.orders.size = "1M"
access-key.uploads.bucket = "photos"

[bucket.photos]
encryption = true
size = "1M"
public = ["public/"]
END
photon apply photos.toml --yes --project shop
photon storage webhook set thumbnails --url http://192.168.1.10:1/ --project shop
shop storage event add photos thumbnails --prefix new/
shop storage object put cat.jpg photos/public/cat.jpg
shop db record put orders 1 paid
back_up
baseline_mib=$(written_mib restore --namespace orders --dry-run)
photon project create lab
photon project limit default --db-space 32M
photon db create orders --size 32M
head -c 512K /dev/urandom > value
for key in {1..24}; do photon db record put orders "$key" - < value; done
back_up

# The other project's namespace of 12 MiB is never loaded. It is unpacked only for its name.
namespace_mib=$(written_mib restore --namespace orders --dry-run)
bucket_mib=$(written_mib restore --bucket photos --dry-run)
echo "MiB written: $baseline_mib without it, $namespace_mib for a namespace, $bucket_mib for a bucket" >> notes
((namespace_mib < baseline_mib + 18 && bucket_mib < baseline_mib + 6))

shop storage bucket delete photos --recursive --yes
restore --bucket photos
exits 0 shop diff photos.toml --prune
prints thumbnails shop storage event list photos
prints 200 status_of photos/public/cat.jpg
shop storage bucket versioning photos on
listed 'versioning: the existing bucket keeps its own' restore --bucket photos --dry-run

converge shop empty.toml
shop storage webhook delete thumbnails --yes
listed 'it was revoked' restore --bucket photos
prints 'the event subscriptions: a webhook is gone' cat listed.log
converge shop empty.toml
photon project delete shop --yes
photon project create shop

refused '--as PROJECT/NAME' restore --namespace orders
refused '--as PROJECT/NAME' restore --bucket photos
refused 'cannot find the project of --as' restore --bucket photos --as absent/photos
refused budget restore --namespace orders --as shop/orders
photon project limit shop --db-space 1M
listed "old project's secrets" restore --namespace orders --as shop/orders
prints paid photon db record get orders 1 --project shop

photon project limit lab --buckets 0
refused 'buckets' restore --bucket photos --as lab/photos
photon project limit lab --buckets 1
listed 'the policy: not copied to another project' restore --bucket photos --as lab/photos
prints 'access key' cat listed.log
photon storage object get photos/public/cat.jpg fetched --project lab
cmp cat.jpg fetched
prints 403 status_of photos/public/cat.jpg
exits 0 photon diff empty.toml --prune --project lab
stop n1 TERM
