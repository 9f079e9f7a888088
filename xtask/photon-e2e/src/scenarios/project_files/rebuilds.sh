#!/bin/bash
# A rebuild replaces only the boot disk, and a restore undoes it. SSH keys change without one.
# shellcheck source=/dev/null
. "$(dirname "$0")/../scripts/lan.sh"

identity() { of web '[.id, .interfaces, .volumes[1:], .memory_mib, .start_order] | tojson'; }
boot_disk() { inside web 'mount /dev/vda /disk; ls /disk; umount /disk'; }
boot_id() { inside web 'cat /proc/sys/kernel/random/boot_id'; }
# log_in COLLEAGUE: each has their own home directory, with their key and their known hosts.
log_in() { HOME=$PWD/$1 PHOTON_CONFIG=$PWD/$1/contexts.toml at pc "$PHOTON" vm ssh web -- echo welcome < /dev/null; }
# The guest's cache holds the file until it shuts down.
write_unsynced() { inside web "mount /dev/vdb /disk; echo $1 > /disk/$1"; }
volume_has() { prints "$1" inside web "mount /dev/vdb /disk; cat /disk/$1; umount /disk"; }
differs() {
    local status=0
    photon diff app.toml > plan.log || status=$?
    ((status == 2)) && prints "$1" cat plan.log
}

cat > app.toml << 'END'
name = "app"
image.os.file = "guest/disk.qcow2"
volume = { posts.size = "16M", archive.size = "32M" }
ssh-key = { ada.file = "ada.pub", bob.file = "bob.pub" }

[instance.web]
image = "os"
memory = "256M"
key = ["ada"]
volume = ["posts"]
user-data = "web.sh"
END
printf '#!/bin/sh\necho one > /release\n' > web.sh
up
for name in ada bob; do
    mkdir $name
    read -ra command <<< "$(photon token create $name --project default --role editor --login)"
    as $name/contexts "${command[@]:1}"
    mkdir -m 700 $name/ssh
    ssh-keygen -q -t ed25519 -N '' -f $name/ssh/id_ed25519
    cp $name/ssh/id_ed25519.pub $name.pub
done
photon apply app.toml --yes
sed -i 's/\["posts"\]/["posts", "archive"]/' app.toml
photon apply app.toml --yes
eventually prints welcome log_in ada

echo '== SSH keys' >&2
boot=$(boot_id)
refused 'Permission denied' log_in bob
sed -i 's/\["ada"\]/["bob"]/' app.toml
differs 'key ada still works until the agent has removed it'
photon apply app.toml --yes
prints welcome log_in bob
refused 'Permission denied' log_in ada
photon vm key attach ada web
prints welcome log_in ada
differs 'key = '
sed -i 's/\["bob"\]/["ada", "bob"]/' app.toml
photon diff app.toml
prints "$boot" boot_id

echo '== What refers to the instance' >&2
inside web 'mkdosfs /dev/vdb; mount /dev/vda /disk; touch /disk/old-disk; umount /disk'
photon vm volume resize "$(of web '.volumes[0].volume_id')" 128M
photon net group allow default tcp:80
photon net forward add web 2525:80
photon lb create front --listen 8181 --member instance:web:80
photon vm backup schedule web --every 1d --keep 7
photon vm snapshot create web before
mkdir nas
echo 'correct horse battery' > passphrase
photon backup target add nas "$PWD/nas" --passphrase-file passphrase --data n1
photon backup create nas --data n1
before=$(identity)

echo '== A deployment' >&2
sed -i s/one/two/ web.sh
differs REBUILDS
prints 'INTERRUPTS front' cat plan.log
photon vm update web --deletion-protection true
refused 'deletion protection' photon vm rebuild web --yes
photon vm update web --deletion-protection false
refused 'its snapshots: before' photon vm rebuild web
write_unsynced first
photon apply app.toml --yes --allow-destroy instance.web
eventually prints two inside web 'cat /release'
omits old-disk boot_disk
volume_has first
prints "$before" identity
prints 262144 inside web 'cat /sys/block/vda/size'
omits before photon vm snapshot list web
prints backups photon vm show web
for port in 2525 8181; do prints web at pc curl -fsS "http://192.168.1.10:$port/cgi-bin/who"; done
for name in ada bob; do prints welcome log_in $name; done
photon diff app.toml

echo '== Host keys are still checked' >&2
inside web 'rm /etc/dropbear/*'
refused 'Host key verification failed' log_in ada

echo '== A backup from before it' >&2
photon restore nas --instance web --data n1 --yes
eventually prints one inside web 'cat /release'
prints old-disk boot_disk
differs REBUILDS
sed -i s/two/one/ web.sh
photon diff app.toml

echo '== The command' >&2
printf '#!/bin/sh\necho manual > /release\n' > manual.sh
photon vm rebuild web --user-data manual.sh --yes
eventually prints manual inside web 'cat /release'
differs 'user-data = "(new content)"'
photon apply app.toml --yes --allow-destroy instance.web

echo '== A new instance, for a change that a rebuild cannot make' >&2
eventually write_unsynced second
printf 'group = "spread"\n[placement-group.spread]\n[network.db]\nsubnet = "10.9.0.0/24"\n' >> app.toml
differs 'its backup schedule'
prints 'its place in pool front' cat plan.log
network=$(of web '.interfaces[0].network_id')
photon apply app.toml --yes --allow-destroy instance.web
eventually volume_has second
prints 262144 inside web 'cat /sys/block/vda/size'
prints "$network" of web '.interfaces[0].network_id'

echo '== Another network' >&2
mac=$(of web '.interfaces[0].mac_address')
sed -i 's/^group = .*/&\nnetwork = "db,address=10.9.0.50"/' app.toml
differs RECONNECTS
photon apply app.toml --yes
prints "$mac 10.9.0.50" of web '.interfaces[0] | .mac_address + " " + .addresses[0]'

echo '== Without an agent' >&2
# shellcheck disable=SC2016 # For the guest's shell.
inside web '(sleep 1; kill "$(cat /run/agent.pid)") > /dev/null 2>&1 &'
eventually fails photon vm exec web --wait 1s -- true
sed -i 's/\["ada", "bob"\]/["bob"]/' app.toml
photon apply app.toml --yes 2> apply.log
prints 'a removed one still works' cat apply.log
differs 'key ada still works'
stop n1 TERM
