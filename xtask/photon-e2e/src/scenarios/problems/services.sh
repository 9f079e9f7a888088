#!/bin/bash
# The problems of services and backups, on one node.
# shellcheck source=/dev/null
. "$(dirname "$0")/rounds.sh"

# schedule TARGET SCOPE
schedule() {
    photon backup target add "$1" "drive/$1" --passphrase-file passphrase --data n1
    # The command fails if its first backup is incomplete.
    photon backup schedule "$1" --every 15s --only "$2" --data n1 || [[ $2 != metadata ]]
}
# A load balancer gives the cloud's S3 another address.
back_up_into_own_s3() {
    photon storage bucket create vault
    photon lb create front --listen 9443 --protocol tcp --member 192.168.1.10:9000
    photon backup target add own s3://vault/cloud --endpoint https://192.168.1.10:9443 --ca n1/pki/ca.crt \
        --access-key "$(jq -r .access_key key.json)" --secret-key-file secret --passphrase-file passphrase --data n1
    photon backup schedule own --only metadata --data n1
    eventually doctor_says 'any(.check == "backup" and (.found | contains("own S3")))'
}
# hide_files TARGET DIR
hide_files() {
    photon backup target add "$1" "$1" --passphrase-file passphrase --data n1
    photon backup create "$1" --only metadata --data n1
    mv "$1/$2" "$1.hidden"
    fails photon backup verify "$1" --data n1
}
return_files() {
    mv "$1.hidden" "$1/$2"
    photon backup verify "$1" --data n1
}
break_replication() {
    photon storage bucket delete failing-copy --recursive --yes
    photon storage object put passphrase failing/new
}
break_webhook() {
    photon storage bucket create events
    photon storage webhook set broken --url http://192.168.1.20:9
    photon storage event add events broken
    photon storage object put passphrase events/new
}
remove_webhook() {
    photon storage event remove events broken
    photon storage webhook delete broken --force
}
hide_identity() {
    identity=$(n1/bin/flaredb get --raw flashdns /flashdns/cluster/identity)
    n1/bin/flaredb delete flashdns /flashdns/cluster/identity
}
restore_identity() { n1/bin/flaredb put flashdns /flashdns/cluster/identity "$identity"; }
start_without_disk() {
    rm "${broken_disks[@]}"
    photon vm start broken --no-wait
}
# The wrapper fails in a network namespace of its own.
wrap_qemu() {
    printf '#!/bin/sh\ngrep -q eth0 /proc/net/dev && exec qemu-system-x86_64 "$@"\n' > qemu-wrapper
    chmod +x qemu-wrapper
    configure plasmavmc node "qemu = \"$PWD/qemu-wrapper\""
}
delete_without_storage() {
    head -c 1M /dev/urandom > spare.raw
    eventually photon image import spare.raw --name spare
    block n1 input 'tcp dport 9000' 'reject with tcp reset'
    photon image delete spare --yes
}

[[ ! -e /dev/kvm ]] || mount --bind /dev/null /dev/kvm
echo 'correct horse' > passphrase
up
photon project create shop
photon project create other
photon dns zone create lag.test
eventually photon dns zone create zone.test --project shop
eventually photon lb create site --project shop --listen 80 --host site.test
photon net create shop --subnet 10.1.0.0/24 --nat true
guest app n1 default shop 10.1.0.10
photon -o json storage key create > key.json
jq -r .secret_key key.json > secret
for bucket in paused failing; do
    photon storage bucket create $bucket
    photon storage bucket create $bucket-copy
    photon storage replication set $bucket s3://$bucket-copy --endpoint https://192.168.1.10:9000 --ca n1/pki/ca.crt \
        --access-key "$(jq -r .access_key key.json)" --secret-key-file secret
done
add_channels
round services
round database

head -c 2M /dev/urandom > disk.raw
photon image import disk.raw --name blank
photon vm launch blank broken --memory 64M --no-network
photon vm stop broken --now
broken_disks=(n1/plasmavmc/volumes/*.qcow2)
photon vm launch blank web --memory 64M --no-network
photon project limit default --backup-space 1M
round backups

exec 9< n1
round overdue

# A cleanup is reported after ten attempts.
export WITHIN=480
round compute
