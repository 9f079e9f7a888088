#!/bin/bash
# The problems that the nodes' rehearsals and the predictions find, on three voters.
# shellcheck source=/dev/null disable=SC2034 # `ALONE` is rounds.sh's.
. "$(dirname "$0")/rounds.sh"

qemu=$(command -v qemu-system-x86_64)
has_replica() { photon -o json vm volume list | jq -e '.[0].copies == ["n2"]'; }
launch_on() { photon vm launch writer trial --memory 64M --no-network --node "$1"; }
# The guest and its replica are where they were.
is_undisturbed() { [[ $(qemu_of web) == "$guest" ]] && has_replica; }

# mistype NODE PROCESS
mistype() { sed -i 's/^\[server\]/[sever]/' "$1/config/$2.toml"; }
correct_typo() {
    prints 'flashdns would not start again' cat doctor.json
    refused 'sever' photon node check n2
    refused 'would not start again' launch_on n2
    # A failover still goes there.
    photon node check n1
    sed -i 's/^\[sever\]/[server]/' n2/config/flashdns.toml
}
remove_qemu() { in_mounts "$1" mount --bind /dev/null "$qemu"; }
reinstall_qemu() {
    refused 'n2 cannot run it: QEMU does not start' photon node check n1
    # Once PlasmaVMC's own warning has begun, it stands for the prediction.
    eventually doctor_says 'any(.subject == "default/instance web" or (.check == "failover" and (.found | contains("web"))))'
    refused 'QEMU does not start' launch_on n2
    is_undisturbed
    in_mounts "$1" umount "$qemu"
}
copy_replica_again() {
    refused "file is missing on n2" photon node check n1
    is_undisturbed
    prints 'photon vm restart web' cat doctor.json
    photon vm restart web
}
exhaust_inodes() {
    mkdir n3.disk/junk
    (cd n3.disk/junk && seq "$(($(stat -fc %d .) - 500))" | xargs touch)
}
holder() { for node in 1 2 3; do at n$node ip -o address | sed -n "/ 192.168.1.200/s/.*/192.168.1.$((9 + node))/p"; done; }
admit_only_the_holder() { block pc input "ip saddr != { $(holder), 192.168.1.200 } tcp dport 80" 'reject with tcp reset'; }
admit_all_nodes() {
    prints '1 warning needs attention' eval 'photon doctor 2>&1 | tail -1'
    unblock pc
}

[[ ! -e /dev/kvm ]] || mount --bind /dev/null /dev/kvm
export WITHIN=180
mkdir drive n3.disk
mount -t tmpfs -o size=64M none drive
mount -t tmpfs -o size=100G,nr_inodes=20000 none n3.disk
mkdir n3.disk/data
ln -s n3.disk/data n3
echo 'correct horse' > passphrase
serve pc 80
serve pc 81
up
join 2 --voter
import_writer
photon vm launch writer web --memory 64M --no-network --recovers --node n1 --shutdown-timeout 1s
eventually has_replica
guest=$(qemu_of web)
join 3 --voter
photon backup target add nas "$PWD/drive/nas" --passphrase-file passphrase --data n1
photon backup schedule nas --only metadata --data n1
photon lb address-pool create office --range 192.168.1.200-192.168.1.201
photon lb create shop --address-pool office --listen 80 --member 192.168.1.20:80
photon lb create wiki --listen 8081 --member 192.168.1.20:81
settle
add_channels

ALONE=true
round hosts
eventually photon node check n1

echo '== Another project' >&2
tenant tenant
photon image import writer.raw --name writer --project tenant
photon vm launch writer db --memory 64M --no-network --project tenant --shutdown-timeout 1s
as tenant vm stop db
as tenant vm update db --recovers true
eventually prints 'instance db would be lost' as tenant doctor
eventually doctor_says 'any(.check == "node-loss" and .subject == "tenant/instance db" and .level == "warning")'
read -ra advice < <(jq -r '.[] | select(.subject == "tenant/instance db").fix | sub(".*: photon "; "")' doctor.json)
as tenant "${advice[@]}"
eventually doctor_says 'length == 0'
fails grep tenant/ webhook.jsonl
