# shellcheck shell=bash
# PlasmaVMC and the web console.

vm_launch=(--memory 64M --no-network --off)
head -c 1M /dev/urandom > a-disk.raw
head -c 2M /dev/urandom > b-disk.raw
for project in a b; do
    as $project image import $project-disk.raw --format raw --name disk
    as $project vm launch disk small "${vm_launch[@]}"
done

photon project limit b --instances 1 --images 1 --backup-space 4M
refused 'may have 1 instance' as b vm launch disk second "${vm_launch[@]}"
refused 'may have 1 image' as b image import b-disk.raw --name second
photon project limit b --instances 1000 --images 1000
as b vm launch disk second "${vm_launch[@]}"
# Two chunks and an index page. An unchanged disk adds nothing, and a refused backup leaves nothing.
as b vm backup create small
as b vm backup create small
refused 'may have 4 MiB of backups' as b vm backup create second
as b project show > quotas.txt
grep -E 'backup MiB +3 +4$' quotas.txt
as a vm backup create small
unaffected "backup space"
for backup in $(as b -o json vm backup list | jq -r '.[].id'); do as b vm backup delete "$backup"; done
as b vm backup create second
photon project limit b --backup-space 1024T

vm_stall() { start_holder pc budgets/vm_stall.py "$1"; }
vm_transfers_are() { as b -o json vm snapshot list | jq -e "length == $1"; }

# Larger than the buffers between the node and a client that does not read.
head -c 24M /dev/zero | tr '\0' x > large.raw
as b image import large.raw --format raw --name large
as b vm launch large large "${vm_launch[@]}"
# The first start creates the disk.
as b vm start large
as b vm stop large --now
eventually vm_transfers_are 0
as b -o json vm show large | jq -r '.volumes[0].volume_id' > large.id
vm_stall exports
eventually vm_transfers_are 4
as a vm backup create small
unaffected "transfer slots"
vm_transfers_are 4
release

vm_stall imports
eventually refused '8 image imports in progress' as b image import b-disk.raw --format qcow2 --name ninth
as a image import a-disk.raw --format raw --name second
unaffected "image imports"
release

vm_stall console
unaffected "console requests"
release

vm_stall connections
prints PhotonCloud curl -fsS -m 20 --cacert n1/pki/ca.crt https://192.168.1.10:7280/
unaffected "console connections"
release

for project in a b; do
    for kind in 'vm backup' vm image; do
        read -ra vm_command <<< "$kind"
        for id in $(as $project -o json "${vm_command[@]}" list | jq -r '.[].id'); do
            as $project "${vm_command[@]}" delete "$id"
        done
    done
done
