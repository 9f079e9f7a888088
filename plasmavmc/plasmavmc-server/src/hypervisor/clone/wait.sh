# Waits in the guest of a template until a clone of that goes on, and makes it a machine of its own then: at first, all clones have the same secrets.
# The guest's agent runs this; stdin has a small program that gives the kernel time and randomness. Busybox understands it as well.
for port in /sys/class/virtio-ports/*; do
    read -r name < "$port/name"
    [ "$name" != photon.clone ] || device=/dev/${port##*/}
done

# Some folders take no programs.
for folder in /dev/shm /run /tmp /var/tmp /; do
    program=$folder/photon-clone
    { if [ -n "$kept" ]; then cp "$kept" "$program"; else cat > "$program" && kept=$program; fi; } 2> /dev/null
    chmod 700 "$program" 2> /dev/null && "$program" < /dev/null 2> /dev/null
    # So it ends when there is nothing to read.
    [ $? -ne 99 ] || { runs=yes; break; }
done
[ -n "$runs" ] || { echo "no folder there takes a program" >&2; exit 1; }

# What is done before the guest is ready is done by the shell itself: each program would take time.
begin() {
    trap '' HUP
    "$program" <&3 || exit
    read -r name id <&3 || exit
    echo "$name" > /proc/sys/kernel/hostname
    echo "$name" > /etc/hostname
    echo "$id" > /etc/machine-id
    [ -L /var/lib/dbus/machine-id ] || [ ! -e /var/lib/dbus/machine-id ] || echo "$id" > /var/lib/dbus/machine-id
    [ ! -e /var/lib/systemd/random-seed ] || : > /var/lib/systemd/random-seed
    [ ! -d /etc/ssh ] || take_key
    command -v cloud-init && wants=cloud-init
    echo "ready $wants" >&3
    [ -z "$wants" ] || configure
    [ ! -d /etc/ssh ] || make_other_keys
}

take_key() {
    for key in /etc/ssh/ssh_host_*; do
        [ ! -e "$key" ] || : > "$key"
    done
    echo key >&3
    read -r public <&3
    read -r private <&3
    umask 077
    printf %b "$private" > /etc/ssh/ssh_host_ed25519_key
    umask 022
    echo "$public" > /etc/ssh/ssh_host_ed25519_key.pub
    read -r daemon < /run/sshd.pid && kill -HUP "$daemon"
}

make_other_keys() {
    for key in /etc/ssh/ssh_host_*; do
        [ -s "$key" ] || rm "$key"
    done
    ssh-keygen -A
    systemctl restart ssh || systemctl restart sshd
}

# cloud-init begins anew, with the disk that was just plugged in.
configure() {
    read -r _ <&3
    echo heard >&3
    until blkid -L CIDATA || [ "$seconds" = 20 ]; do
        sleep 1
        seconds=$((seconds + 1))
    done
    # The key stays that the guest has shown to others already.
    keep=/etc/cloud/cloud.cfg.d/99-photon-clone.cfg
    echo "ssh_deletekeys: false" > "$keep"
    rm -rf /run/cloud-init
    cloud-init clean
    /usr/lib/cloud-init/ds-identify --force
    # The journal is kept under the machine ID, and so is the client ID of DHCP.
    systemctl try-restart systemd-journald
    cloud-init init --local
    # That stage only writes the network's configuration: at a boot, the network starts after it.
    netplan generate
    udevadm trigger --action=add --subsystem-match=net
    udevadm settle
    for unit in systemd-networkd NetworkManager networking; do
        systemctl try-restart "$unit"
    done
    for stage in init "modules --mode=config" "modules --mode=final"; do
        cloud-init $stage
    done
    rm "$keep"
}

(exec 3<> "$device" && begin) < /dev/null > /dev/null 2>&1 &
# Until it waits.
sleep 1
rm -f /dev/shm/photon-clone /run/photon-clone /tmp/photon-clone /var/tmp/photon-clone /photon-clone
sync
